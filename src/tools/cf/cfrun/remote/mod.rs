//! `cfrun --master`: a call that is typed on another machine, and carried out by the master.
//!
//! Three processes take part. The *client* is the cfrun that the administrator has started. Over ssh and through sudo it starts the
//! *relay*, `cfrun --server`. That starts the *job*, an ordinary cfrun with the same arguments, in a session of its own. The job never
//! writes to the connection, so neither a lost nor a stalled one can stop or delay it. Only a signal that the client passes on stops it.
//!
//! | file | owns |
//! |---|---|
//! | `message` | what the three say to each other |
//! | `client` | the checkout, the questions, the output and the signals on the administrator's machine |
//! | `relay` | starting the job, and passing on its messages and output |
//! | `transcript` | the output that the master keeps after a lost connection |
//! | `job` | the administrator's machine, as the job sees it |

pub mod client;
pub mod job;
mod message;
pub mod relay;
mod transcript;
