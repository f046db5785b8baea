# make            what is shipped: the multi-call dsau and cfservd, for glibc 2.28 and later if micromamba is installed
# make test       unit tests, policy cases and tool tests; needs no root, and installs nothing
# make test-all   as root: installs what it needs, then 'make test', lints, packages and the lab
# make check      format, lints and the quick tests; needs no root, and installs nothing
# make test-long  as root: the long scenarios; ONLY='NAME...' selects some of tests/scenarios/list
# make test-release   as root: the scenarios with virtual machines or other releases of Debian, and one that sets the clock
# make demo       sets up, changes and repairs four hosts, and shows every command
# make demo-ha    a master that survives a power cut: three members of a cluster and two clients
# make lab        the same four hosts, to try things on
# make doc        the guides and manual pages as a searchable site in target/manual/html; fails if a link is broken
# make audit      licences, sources and duplicates of the crates, and advisories where there is a network
# make lint-workflow   actionlint on .github/workflows
# make install    into DESTDIR (default: this machine); PROFILE=debug installs what 'cargo build' made
# make deb rpm depot   packages of what 'make' built, into target/packages (PROFILE=debug: of what 'cargo build' made)
# make bench      the benchmarks, side by side with rsync and cf-agent 3 (benches/converged_run --setup installs it)
#
# For the build and the packages alike (share/doc/systems.md):
# GLIBC=system    link against the glibc of this machine, and download no sysroot
# GLIBC=2.28      fail if the sysroot cannot be had
# CROSS=aarch64   for another processor, into target/aarch64-unknown-linux-gnu
#
# Only 'make install' defines where files go; deb, rpm and depot are made from it.

PROFILE ?= dist
DESTDIR ?=
CARGO ?= cargo
INSTALL_PROGRAM ?= install
TARGET := $(or $(CARGO_TARGET_DIR),target)
MACHINE := $(or $(CROSS),$(shell uname -m))
OUT := $(TARGET)$(if $(CROSS),/$(CROSS)-unknown-linux-gnu)
BUILT := $(OUT)/$(PROFILE)
LABROOT := $(TARGET)/lab-root
PACKAGES := $(abspath $(OUT))/packages
TOOLS := $(abspath $(TARGET))/tools
SYSROOT := $(abspath $(TARGET))/sysroot/$(MACHINE)
EMULATOR := $(if $(CROSS),qemu-$(CROSS) -L $(SYSROOT))
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)

# The /sbin/init.d of the manuals. Where /sbin is no link to /usr/sbin, a link is made there.
INITD ?= /usr/sbin/init.d
UNITDIR ?= /usr/lib/systemd/system
ZSHDIR ?= /usr/share/zsh/vendor-completions
# Names of other tools: links in a directory that is in no PATH by itself, see spellings(7).
SPELLINGS := pdsh pdcp rpdcp dshbak clush clubak nodeset cluset
OPT := $(DESTDIR)/opt/dsau
VAR := $(DESTDIR)/var/opt/dsau

.PHONY: dist debug check test test-all test-long test-release lint demo demo-ha lab lab-root bench install check-glibc deb rpm depot
.PHONY: check-tools doc audit lint-workflow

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
	benches/cluster
	benches/logs

$(OUT)/%/dsau $(OUT)/%/cfservd:
	@[ -e $@ ] || { echo "make: $@ is not there: run 'make $*' first" >&2; exit 1; }

# Each tool names its directory, bin or sbin, in the source. cfrun is in both, because any user runs 'cfrun --check'.
install: $(BUILT)/dsau $(BUILT)/cfservd
	install -d $(OPT)/bin $(OPT)/sbin $(OPT)/libexec $(OPT)/doc $(DESTDIR)/usr/bin $(DESTDIR)/usr/sbin
	$(INSTALL_PROGRAM) -m 755 $(BUILT)/dsau $(OPT)/bin/dsau
	$(INSTALL_PROGRAM) -m 755 $(BUILT)/cfservd $(OPT)/sbin/cfservd
	@sed -n -e 's/^ *name: "\(.*\)",/\1/p' -e 's/^ *place: InstallDir::\(.*\),/\1/p' $$(grep -lr '^pub static TOOL' src/tools) \
	| while read -r name && read -r place; do \
		case $$place in Bin) dir=bin target=dsau ;; *) dir=sbin target=../bin/dsau ;; esac; \
		[ -e $(OPT)/$$dir/$$name ] || ln -sfn $$target $(OPT)/$$dir/$$name; \
		ln -sfn ../../opt/dsau/$$dir/$$name $(DESTDIR)/usr/$$dir/$$name; \
	done
	ln -sfn ../../opt/dsau/sbin/cfrun $(DESTDIR)/usr/bin/cfrun
	install -d $(OPT)/lib/spellings
	for name in $(SPELLINGS); do ln -sfn ../../bin/dsau $(OPT)/lib/spellings/$$name || exit 1; done
	@set -e; put() { [ ! -d "$$2" ] || (cd "$$2" && find -L . -type f ! -name '.*') | while read -r file; do \
		[ -n "$${keep-}" ] && [ -e "$$3/$$file" ] || install -D -m "$$1" "$$2/$$file" "$$3/$$file"; done; }; \
	put 644 share/templates/cfengine $(OPT)/share/cfengine/templates; \
	put 644 share/templates/serviceguard $(OPT)/share/serviceguard/templates; \
	put 644 share/examples $(OPT)/share/cfengine/examples; \
	put 644 share/site $(OPT)/share/cfengine/site; \
	put 644 share/roles $(OPT)/share/roles; \
	put 644 share/doc $(OPT)/share/doc; \
	put 644 share/mibs $(DESTDIR)/usr/share/snmp/mibs; \
	put 755 init/init.d $(DESTDIR)$(INITD); \
	put 755 init/resource.d $(DESTDIR)/usr/lib/ocf/resource.d/dsau; \
	put 755 init/libexec $(OPT)/libexec; \
	put 644 init/systemd $(DESTDIR)$(UNITDIR); \
	put 644 init/system-preset $(DESTDIR)/usr/lib/systemd/system-preset; \
	put 644 init/tmpfiles.d $(DESTDIR)/usr/lib/tmpfiles.d; \
	put 644 init/sysusers.d $(DESTDIR)/usr/lib/sysusers.d; \
	keep=yes; put 644 init/rc.config.d $(DESTDIR)/etc/rc.config.d; \
	put 644 init/logrotate.d $(DESTDIR)/etc/logrotate.d; \
	put 644 init/bash_completion.d $(DESTDIR)/etc/bash_completion.d
	@find $(OPT)/share -type f \( -path '*/share/roles/*' -o -path '*/share/cfengine/site/*' \) | while read -r file; do \
		[ "$$(head -c 2 "$$file")" != '#!' ] || chmod 755 "$$file"; done
	[ ! -d $(DESTDIR)/sbin ] || [ -e $(DESTDIR)/sbin/init.d ] || ln -sfn ..$(INITD) $(DESTDIR)/sbin/init.d
	[ -e $(DESTDIR)/etc/cmcluster.conf ] || install -m 644 init/cmcluster.conf $(DESTDIR)/etc/cmcluster.conf
	install -d $(DESTDIR)/etc/cmcluster/scripts/mscripts
	ln -sfn ../../../../opt/dsau/libexec/package_utils.sh $(DESTDIR)/etc/cmcluster/scripts/mscripts/utils.sh
	mandoc -T markdown man/cfagent.conf.5 >$(OPT)/share/doc/cfengine/reference.md
	chmod 644 $(OPT)/share/doc/cfengine/reference.md
	ln -sfn ../share/doc/cfengine $(OPT)/doc/cfengine
	for page in man/*.[1-9]; do \
		install -D -m 644 $$page $(DESTDIR)/usr/share/man/man$${page##*.}/$${page##*/} || exit 1; \
	done
	install -d $(DESTDIR)/usr/share/bash-completion/completions $(DESTDIR)$(ZSHDIR) $(DESTDIR)/usr/share/fish/vendor_completions.d \
		$(OPT)/share/bash-completion
	@set -e; for tool in dsau $$($(EMULATOR) $(BUILT)/dsau --list); do \
		[ -e $(OPT)/bin/$$tool ] || [ -e $(OPT)/sbin/$$tool ] || { echo "make: no link was made for $$tool" >&2; exit 1; }; \
		say() { $(EMULATOR) $(BUILT)/dsau --completion $$1 $$tool; }; \
		case $$tool in \
		cfagent | cfrun) say bash >$(OPT)/share/bash-completion/$$tool ;; \
		*) say bash >$(DESTDIR)/usr/share/bash-completion/completions/$$tool ;; \
		esac; \
		say zsh >$(DESTDIR)$(ZSHDIR)/_$$tool; \
		say fish >$(DESTDIR)/usr/share/fish/vendor_completions.d/$$tool.fish; \
	done
	install -d $(VAR)/cfengine $(VAR)/cfengine/inputs $(VAR)/cfengine/bin
	install -d -m 700 $(VAR)/cfengine/ppkeys $(VAR)/cfengine/outputs $(VAR)/cfengine/state
	for name in cfagent cfexecd cfkey cfrun cfservd cfshow; do ln -sfn /opt/dsau/sbin/$$name $(VAR)/cfengine/bin/$$name; done

# For all formats at once, so that 'make deb rpm' does not stop after the first.
check-tools:
	@CROSS=$(CROSS) pkg/check-tools $(or $(filter deb rpm depot,$(MAKECMDGOALS)),deb rpm depot)

# dpkg-buildpackage needs debian/ at the top of the tree, so it works in a copy.
SOURCES := build.rs Cargo.toml Cargo.lock Makefile README.md CHANGELOG.md LICENSE-APACHE LICENSE-MIT init man pkg share src
deb: check-tools check-glibc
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
rpm: check-tools check-glibc
	rm -rf $(PACKAGES)/rpm $(PACKAGES)/*.rpm
	install -d $(PACKAGES)/rpm/BUILD
	CARGO_TARGET_DIR=$(abspath $(TARGET)) rpmbuild -bb --quiet $(if $(CROSS),--target $(CROSS)) $(RPM_FORMAT) $(RPMFLAGS) \
		--define '_topdir $(PACKAGES)/rpm' --define '_rpmdir $(PACKAGES)' \
		--define '_rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm' --define 'dsau_version $(VERSION)' \
		--define 'dsau_source $(CURDIR)' --define 'profile $(PROFILE)' pkg/rpm/dsau.spec
	rm -rf $(PACKAGES)/rpm

# A depot for the tools of POSIX 1387.2, as a directory and as one file.
depot: check-tools check-glibc
	rm -rf $(PACKAGES)/depot $(PACKAGES)/dsau-$(VERSION).depot $(PACKAGES)/dsau-$(VERSION).depot.tar
	$(MAKE) -s install DESTDIR=$(PACKAGES)/depot/stage
	cp -a pkg/depot/scripts $(PACKAGES)/depot/scripts
	sed -e 's/@VERSION@/$(VERSION)/' -e 's/@MACHINE@/$(MACHINE)/' pkg/depot/dsau.psf.in >$(PACKAGES)/depot/dsau.psf
	pkg/depot/swpackage $(PACKAGES)/depot/dsau.psf $(PACKAGES)/dsau-$(VERSION).depot
	pkg/depot/swverify $(PACKAGES)/depot/dsau.psf $(PACKAGES)/dsau-$(VERSION).depot
	pkg/depot/swverify $(PACKAGES)/depot/dsau.psf $(PACKAGES)/dsau-$(VERSION).depot.tar
