//! The questions of the wizard. Prompts that the manual of HP's csync_wizard shows are quoted from it; see `share/doc/deviations.md`.
//!
//! Each comment says where the question is asked; the choices are those of [`super::text::MENU`].

use dsau_setup::dialog::Question;

/// The choice in the menu.
pub const CHOICE: Question = Question {
    prompt: "Enter choice:",
    default: "",
    help: "Enter a menu number. Option 5 changes nothing, and 9 exits the wizard.",
};

/// Choice 1.
pub const CLIENTS: Question = Question {
    prompt: "Would you like to manage clients? [N]:",
    default: "N",
    help: "Answer y to enter the systems that this master will manage, or n to skip this: option 2 of the menu adds \
           clients at any time. Root must be able to run commands on each of them over ssh without a password; csshsetup sets this up.",
};

/// Choice 2; also asked for each client of choice 1 until an empty answer.
pub const ADD: Question = Question {
    prompt: "Enter the name of the client to add:",
    default: "",
    help: "Enter the host name of the system, preferably fully qualified, or several names as in client[1-3]. An \
           empty answer ends the list.",
};

/// After the name of a client that refuses root's login.
pub const LOGIN: Question = Question {
    prompt: "Set up ssh access for root now? [Y]:",
    default: "Y",
    help: "Answer y to run csshsetup now: it shows the host key and asks for root's password once.",
};

/// Choice 3.
pub const REMOVE: Question = Question {
    prompt: "Enter the name of the client to remove:",
    default: "",
    help: "Enter the name of a managed client; option 5 of the menu lists them. An empty answer removes nothing.",
};

/// Choice 3, if the client cannot be reached.
pub const REMOVE_HERE: Question = Question {
    prompt: "Remove it from the master only? [N]:",
    default: "N",
    help: "Answer y if the system is permanently gone. Its key is deleted here, and this master no longer serves it. If it returns, it will keep applying its last policy.",
};

/// Choice 4.
pub const NEW_KEYS: Question = Question {
    prompt: "Create new keys for all systems? [N]:",
    default: "N",
    help: "Answer y if a private key may have been compromised, or if keys and systems no longer match.",
};

/// Choice 1, if cfservd is running.
pub const STOP: Question = Question {
    prompt: "cfservd is running on this system. Stop it and reconfigure? [Y]:",
    default: "Y",
    help: "A system must not serve files while its configuration is being changed. cfservd is started again at the end. If \
           cron or cfexecd starts cfagent here, disable it temporarily.",
};

/// `--undo`, after the list of what the backup will change.
pub const UNDO: Question = Question {
    prompt: "Restore these files? [N]:",
    default: "N",
    help: "Answer y to restore the backup. The current files are saved first: the next --undo restores them. \
           Clients that are not in the backup are no longer managed. If a later --undo brings them back, --retry \
           configures them again.",
};

/// After an interrupted run.
pub const FINISH: Question = Question {
    prompt: "Finish it now? [N]:",
    default: "N",
    help: "Answer y to repeat the last run from the beginning. Answer n to undo its changes: \
           this system and the clients then return to their previous state.",
};
