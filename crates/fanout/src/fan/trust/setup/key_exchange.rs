//! The preferred key exchange of a group of hosts (`KexAlgorithms` in ssh_config(5)).

use std::io;

use super::Setup;
use crate::fan::trust::files::Verb;

/// ssh_config(5) does not allow the wanted key exchange for a host.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the key exchange {wanted} is not allowed for {host} by the ssh configuration")]
pub struct ExchangeNotAllowed {
    wanted: String,
    host: String,
    /// The key exchanges that the configuration allows.
    pub allowed: Vec<String>,
}

impl Setup<'_> {
    /// The value for `KexAlgorithms`: the wanted key exchange, then the others that ssh_config allows for all hosts. None:
    /// nothing is to be changed.
    pub fn exchange_order(&self) -> Result<Option<String>, ExchangeNotAllowed> {
        let Some(wanted) = self.options.key_exchange.clone() else {
            return Ok(None);
        };
        // `default` removes an earlier preference, so there is no order to build.
        if wanted == "default" {
            return Ok(Some(wanted));
        }

        // The key exchanges that all hosts so far allow, in the order of the first host.
        let mut allowed: Option<Vec<String>> = None;
        for (host, effective) in self.hosts.iter().zip(&self.effective) {
            if !effective.exchanges.contains(&wanted) {
                return Err(ExchangeNotAllowed {
                    wanted,
                    host: host.to_string(),
                    allowed: effective.exchanges.clone(),
                });
            }
            let is_allowed = |found: &String| effective.exchanges.contains(found);
            allowed = Some(match allowed {
                None => effective.exchanges.clone(),
                Some(list) => list.into_iter().filter(is_allowed).collect(),
            });
        }

        let rest = allowed.unwrap_or_default().into_iter().filter(|found| *found != wanted);
        let order: Vec<String> = std::iter::once(wanted.clone()).chain(rest).collect();
        Ok(Some(order.join(",")))
    }

    /// Sets the order for the groups of the hosts.
    pub fn set_exchange_order(&mut self, order: Option<&str>) -> io::Result<()> {
        let Some(order) = order else { return Ok(()) };
        // files.sh builds an order of its own for a single name; the comma marks a complete list.
        let order = if order == "default" {
            order.to_string()
        } else {
            format!("{order},")
        };
        for group in self.groups() {
            match self.trust.here(Verb::Add, &group, &format!("kex {order}\n"))? {
                Ok(report) => {
                    for note in report.notes {
                        self.dialog.warn(None, &note)?;
                    }
                }
                Err(why) => {
                    self.failed = true;
                    let text = format!("the key exchange cannot be set for {group}: {why}");
                    self.dialog.warn(None, &text)?;
                }
            }
        }
        Ok(())
    }
}
