# make            what is shipped: the multi-call dsau and cfservd, for glibc 2.28 and later if micromamba is installed
# make test       unit tests, policy cases and tool tests; needs no root, and installs nothing
# make test-all   as root: installs what it needs, then 'make test', lints, packages and the lab
# make check      format, lints and the quick tests; needs no root, and installs nothing
# make test-long  as root: the long scenarios; ONLY='NAME...' selects some of tests/scenarios/list
# make test-release   as root: the whole searches, the scenarios with virtual machines or other releases of Debian, and one that sets the clock
# make demo       sets up, changes and repairs four hosts, and shows every command
# make demo-ha    a master that survives a power cut: three members of a cluster and two clients
# make lab        the same four hosts, to try things on
# make doc        the guides and manual pages as a searchable site in target/manual/html; fails if a link is broken
# make audit      licences, sources and duplicates of the crates, and advisories where there is a network
# make lint-workflow   actionlint on .github/workflows
# make install    into DESTDIR (default: this machine); PROFILE=debug installs what 'cargo build' made
# make deb rpm depot archive   packages of what 'make' built, into target/packages (PROFILE=debug: of what 'cargo build' made)
# make image      as root: a container image with the deb, git and ssh, into target/packages
# make release    as root: all of these for x86-64 and arm64, with checksums, into target/dsau-VERSION; needs 'tests/setup release'
# make bench      the benchmarks, side by side with rsync and cf-agent 3 (benches/converged_run --setup installs it)
#
# For the build and the packages alike (share/doc/systems.md):
# GLIBC=system    link against the glibc of this machine, and download no sysroot
# GLIBC=2.28      fail if the sysroot cannot be had
# CROSS=aarch64   for another processor, into target/aarch64-unknown-linux-gnu
#
# deb, rpm and depot are made from 'make install'. The program contains init, man and share: after a change there, build it again.

PROFILE ?= dist
DESTDIR ?=
INSTALL_PROGRAM ?= install
TARGET := $(or $(CARGO_TARGET_DIR),target)
MACHINE := $(or $(CROSS),$(shell uname -m))
OUT := $(TARGET)$(if $(CROSS),/$(CROSS)-unknown-linux-gnu)
BUILT := $(OUT)/$(PROFILE)
LABROOT := $(TARGET)/lab-root
PACKAGES := $(abspath $(OUT))/packages
TOOLS := $(abspath $(TARGET))/tools
SYSROOT := $(abspath $(TARGET))/sysroot/$(MACHINE)
# With -L, qemu would open the sysroot in the place of "/".
EMULATOR := $(if $(CROSS),qemu-$(CROSS) $(SYSROOT)/lib64/ld-2.28.so --library-path $(SYSROOT)/lib64)
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)

# tests/setup puts a toolchain there if that of the machine lacks the target.
CROSS_TOOLCHAIN := $(if $(CROSS),$(wildcard $(TOOLS)/rust-$(CROSS)/bin))
ifneq ($(CROSS_TOOLCHAIN),)
CARGO ?= $(CROSS_TOOLCHAIN)/cargo
export RUSTC := $(CROSS_TOOLCHAIN)/rustc
endif
CARGO ?= cargo

# The /sbin/init.d of the manuals. Where /sbin is no link to /usr/sbin, a link is made there.
INITD ?= /usr/sbin/init.d
UNITDIR ?= /usr/lib/systemd/system
ZSHDIR ?= /usr/share/zsh/vendor-completions

.PHONY: dist debug check test test-all test-long test-release lint demo demo-ha lab lab-root bench install check-glibc deb rpm depot
.PHONY: archive image release check-tools doc audit lint-workflow

ifneq ($(filter-out 2.28 $(if $(CROSS),,system),$(GLIBC)),)
$(error GLIBC must be 2.28 or, without CROSS, system)
endif
# $(call glibc,PROFILE): what the programs of a profile are linked against.
HAS_SYSROOT := $(or $(wildcard $(SYSROOT)/checksums $(dir $(SYSROOT))*.conda),$(shell command -v micromamba))
glibc = $(or $(GLIBC),$(if $(CROSS)$(and $(filter dist,$1),$(filter x86_64 aarch64,$(MACHINE)),$(HAS_SYSROOT)),2.28,system))
CARGO_FLAGS = --locked $(if $(filter dist,$@),--profile dist --package dsau) $(if $(CROSS),--target $(CROSS)-unknown-linux-gnu)

build_system = $(CARGO) build $(CARGO_FLAGS) --bin dsau --bin cfservd

# Crates that are built apart have copies of the same generic functions. LLD can fold them; rustup's toolchain uses it on x86_64.
HAS_LLD = $(and $(filter x86_64,$(MACHINE)),$(wildcard $(shell rustc --print sysroot)/lib/rustlib/x86_64-*/bin/gcc-ld/ld.lld))
FOLD_FLAGS = $(if $(HAS_LLD),-C link-arg=-Xlinker -C link-arg=--icf=all)

# Only the last link differs, so both kinds share all compiled crates. With --sysroot alone, gcc prefers the files of this machine.
LINK_FLAGS = $(if $(CROSS),-C linker=$(CROSS)-linux-gnu-gcc) -C 'link-arg=--sysroot=$(SYSROOT)' -C 'link-arg=-B$(SYSROOT)/usr/lib64' \
	-L 'native=$(SYSROOT)/usr/lib64' -L 'native=$(SYSROOT)/lib64' $(FOLD_FLAGS)
define build_2.28
pkg/sysroot $(MACHINE) '$(SYSROOT)'
$(CARGO) rustc $(CARGO_FLAGS) --bin dsau -- $(LINK_FLAGS)
$(CARGO) rustc $(CARGO_FLAGS) --bin cfservd -- $(LINK_FLAGS)
pkg/check-glibc $(OUT)/$@/dsau $(OUT)/$@/cfservd
endef

dist debug:
	$(build_$(call glibc,$@))
	$(if $(filter dist-system,$@$(GLIBC)-$(call glibc,$@)),@echo 'make: the programs need the glibc of this machine; see share/doc/systems.md for 2.28')

# A later 'cargo build' links against the glibc of this machine again.
check-glibc: $(BUILT)/dsau $(BUILT)/cfservd
	$(if $(filter 2.28,$(call glibc,$(PROFILE))),pkg/check-glibc $^)

lint:
	$(CARGO) fmt --check
	$(CARGO) clippy --locked --all-targets --test lab --test packages -- -D warnings
	tests/lint

# tests/setup puts their programs there if PATH has none that is new enough.
doc audit lint-workflow: export PATH := $(TOOLS)/mdbook/bin:$(TOOLS)/cargo-deny/bin:$(TOOLS)/actionlint/bin:$(PATH)

doc:
	@tests/setup doc
	pkg/doc/build $(TARGET)/manual

audit:
	@tests/setup audit
	tests/audit

lint-workflow:
	@tests/setup workflow
	actionlint .github/workflows/*.yml

check test test-all:
	@CARGO='$(CARGO)' tests/run $@

test-long:
	@tests/scenarios/run $(ONLY)

test-release:
	@tests/scenarios/run -r

lab-root: debug
	@rm -rf $(LABROOT)
	@$(MAKE) -s install PROFILE=debug DESTDIR=$(abspath $(LABROOT))

lab: lab-root
	@tests/lab/lab down
	@tests/lab/lab up 4
	@tests/lab/lab list
	@echo 'a shell: tests/lab/lab sh master    the end: tests/lab/lab down'

demo:
	@tests/setup demo
	@$(MAKE) -s lab-root
	@tests/lab/demo

demo-ha:
	@tests/setup
	@$(MAKE) -s lab-root
	@tests/lab/demo-ha

bench:
	benches/policy
	benches/site
	benches/converged_run
	benches/sync
	benches/scale
	benches/rollout
	benches/release
	benches/release -b
	benches/rollback
	benches/cluster
	benches/logs

$(OUT)/%/dsau $(OUT)/%/cfservd:
	@[ -e $@ ] || { echo "make: $@ is not there: run 'make $*' first" >&2; exit 1; }

install: $(BUILT)/dsau $(BUILT)/cfservd
	DESTDIR=$(DESTDIR) INITD=$(INITD) UNITDIR=$(UNITDIR) ZSHDIR=$(ZSHDIR) EMULATOR='$(EMULATOR)' INSTALL_PROGRAM='$(INSTALL_PROGRAM)' \
		pkg/install $(BUILT)

# For all formats at once, so that 'make deb rpm' does not stop after the first.
check-tools:
	@CROSS=$(CROSS) pkg/check-tools $(or $(filter deb rpm depot archive image,$(MAKECMDGOALS)),deb rpm depot)

# pkg/install takes this file along with the programs.
$(BUILT)/NOTICES: Cargo.lock pkg/notices | $(BUILT)/dsau
	CARGO='$(CARGO)' pkg/notices $(MACHINE)-unknown-linux-gnu >$@.$$$$ && mv $@.$$$$ $@ || { rm -f $@.$$$$; exit 1; }

deb rpm depot archive: check-tools check-glibc $(BUILT)/NOTICES

# dpkg-buildpackage needs debian/ at the top of the tree, so it works in a copy.
SOURCES := build.rs Cargo.toml Cargo.lock Makefile README.md CHANGELOG.md LICENSE-APACHE LICENSE-MIT init man pkg share src
deb:
	rm -rf $(PACKAGES)/deb $(PACKAGES)/*.deb
	install -d $(PACKAGES)/deb/dsau
	cp -a $(SOURCES) $(PACKAGES)/deb/dsau
	cp -a pkg/debian $(PACKAGES)/deb/dsau/debian
	cd $(PACKAGES)/deb/dsau && CARGO_TARGET_DIR=$(abspath $(TARGET)) PROFILE=$(PROFILE) GLIBC=$(call glibc,$(PROFILE)) \
		dpkg-buildpackage -us -uc -b -d $(if $(CROSS),--host-type $(CROSS)-linux-gnu)
	mv $(PACKAGES)/deb/*.deb $(PACKAGES)
	rm -rf $(PACKAGES)/deb

# The defaults of rpmbuild differ between distributions. These are formats that rpm 4.14 reads, also in FIPS mode.
RPM_FORMAT := --define '_rpmformat 4' --define '_binary_payload w6.xzdio' --define '_binary_filedigest_algorithm 8'
rpm:
	rm -rf $(PACKAGES)/rpm $(PACKAGES)/*.rpm
	install -d $(PACKAGES)/rpm/BUILD
	CARGO_TARGET_DIR=$(abspath $(TARGET)) rpmbuild -bb --quiet $(if $(CROSS),--target $(CROSS)) $(RPM_FORMAT) $(RPMFLAGS) \
		--define '_topdir $(PACKAGES)/rpm' --define '_rpmdir $(PACKAGES)' \
		--define '_rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm' --define 'dsau_version $(VERSION)' \
		--define 'dsau_source $(CURDIR)' --define 'profile $(PROFILE)' pkg/rpm/dsau.spec
	rm -rf $(PACKAGES)/rpm

# A depot for the tools of POSIX 1387.2, as a directory and as one file.
depot:
	rm -rf $(PACKAGES)/depot $(PACKAGES)/dsau-$(VERSION).depot $(PACKAGES)/dsau-$(VERSION).depot.tar
	$(MAKE) -s install DESTDIR=$(PACKAGES)/depot/stage
	cp -a pkg/depot/scripts $(PACKAGES)/depot/scripts
	sed -e 's/@VERSION@/$(VERSION)/' -e 's/@MACHINE@/$(MACHINE)/' pkg/depot/dsau.psf.in >$(PACKAGES)/depot/dsau.psf
	pkg/depot/swpackage $(PACKAGES)/depot/dsau.psf $(PACKAGES)/dsau-$(VERSION).depot
	pkg/depot/swverify $(PACKAGES)/depot/dsau.psf $(PACKAGES)/dsau-$(VERSION).depot
	pkg/depot/swverify $(PACKAGES)/depot/dsau.psf $(PACKAGES)/dsau-$(VERSION).depot.tar

# The programs alone: 'dsau setup' installs the rest from them.
archive:
	rm -rf $(PACKAGES)/archive
	install -D -m 755 -t $(PACKAGES)/archive/dsau-$(VERSION) $(BUILT)/dsau $(BUILT)/cfservd
	install -m 644 -t $(PACKAGES)/archive/dsau-$(VERSION) $(BUILT)/NOTICES README.md CHANGELOG.md
	tar -czf $(PACKAGES)/dsau-$(VERSION)-linux-$(MACHINE).tar.gz --owner=0 --group=0 --sort=name -C $(PACKAGES)/archive dsau-$(VERSION)
	rm -rf $(PACKAGES)/archive

image: deb
	pkg/image $(PACKAGES)/dsau_$(VERSION)-*.deb $(PACKAGES)/dsau-$(VERSION)-image-$(MACHINE).tar.xz

release:
	pkg/release $(VERSION) $(TARGET)
