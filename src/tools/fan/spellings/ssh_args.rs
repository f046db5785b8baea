//! Translates ssh(1) arguments, which other tools pass through, to options of ours.

use dsau_base::diag::Fail;

/// Options with a value, and their ssh_config(5) keyword.
const VALUES: &[(char, &str)] = &[
    ('B', "BindInterface"),
    ('b', "BindAddress"),
    ('c', "Ciphers"),
    ('D', "DynamicForward"),
    ('I', "PKCS11Provider"),
    ('i', "IdentityFile"),
    ('J', "ProxyJump"),
    ('m', "MACs"),
    ('p', "Port"),
];

/// Options without a value, and their ssh_config(5) setting. An option whose setting is empty is accepted and ignored.
const FLAGS: &[(char, &str)] = &[
    ('1', ""),
    ('2', ""),
    ('4', "AddressFamily=inet"),
    ('6', "AddressFamily=inet6"),
    ('A', "ForwardAgent=yes"),
    ('a', ""),
    ('C', "Compression=yes"),
    ('K', "GSSAPIAuthentication=yes"),
    ('k', "GSSAPIDelegateCredentials=no"),
    ('n', ""),
    ('q', ""),
    ('T', ""),
    // Used so that commands end with the connection, which is our default.
    ('t', ""),
    ('v', ""),
    ('X', "ForwardX11=yes"),
    ('x', ""),
];

/// Translates a shell-quoted list of arguments; `source` names it in errors.
pub fn translate(source: &str, text: &str) -> Result<Vec<String>, Fail> {
    let words = split(source, text)?;
    let refuse = |what: &str| {
        Fail::usage(format!("{source}: unsupported ssh argument '{what}'"))
            .hint("--ssh-option in cexec(1) takes ssh_config(5) options")
    };
    let mut ours = Vec::new();
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        // Placeholders of pdsh for host and user, which we add ourselves.
        if word == "%h" || word == "%u" {
            continue;
        }

        let mut letters = word.strip_prefix('-').ok_or_else(|| refuse(word))?;
        while let Some(letter) = letters.chars().next() {
            letters = &letters[letter.len_utf8()..];
            if let Some((_, option)) = FLAGS.iter().find(|(known, _)| *known == letter) {
                if !option.is_empty() {
                    ours.push(format!("--ssh-option={option}"));
                }
                continue;
            }

            let key = VALUES.iter().find(|(known, _)| *known == letter).map(|(_, key)| *key);
            // `-l USER` and `-o OPTION` also take a value, but have no keyword. They are translated separately below.
            if key.is_none() && !matches!(letter, 'l' | 'o') {
                return Err(refuse(word));
            }

            // The value is the rest of this word, as in `-p22`, or else the next word.
            let value = match std::mem::take(&mut letters) {
                "" => rest.next().map(String::as_str).ok_or_else(|| refuse(word))?,
                attached => attached,
            };
            match key {
                Some(key) => ours.push(format!("--ssh-option={key}={value}")),
                None if letter == 'l' && value == "%u" => {}
                None if letter == 'l' => ours.push(format!("--user={value}")),
                None => ours.extend(option(value)),
            }
        }
    }
    Ok(ours)
}

/// Translates a value of `-o`: `Key=value` or `Key value`.
fn option(text: &str) -> Option<String> {
    let text = text.trim();
    let end = text.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(text.len());
    let key = &text[..end];
    let value = &text[end..];
    let value = value.trim_start_matches(|c: char| c == '=' || c.is_whitespace());
    match key.to_ascii_lowercase().as_str() {
        // Set by the fan-out itself.
        "batchmode" | "loglevel" | "requesttty" => None,
        "connecttimeout" => Some(format!("--connect-timeout={value}")),
        "user" => Some(format!("--user={value}")),
        _ => Some(format!("--ssh-option={key}={value}")),
    }
}

/// Splits a text into words with the quoting rules of the shell.
fn split(source: &str, text: &str) -> Result<Vec<String>, Fail> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (Some(open), c) if c == open => quote = None,
            (None | Some('"'), '\\') => word.get_or_insert_default().extend(chars.next()),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }

    if quote.is_some() {
        return Err(Fail::usage(format!("{source}: unterminated quote")));
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_of_ssh_become_options() {
        let ours = |text: &str| {
            translate("-o", text)
                .map(|ours| ours.join(" "))
                .map_err(|e| e.to_string())
        };
        assert_eq!(
            ours("-p 2022 -i '~/.ssh/a b' -Cq -oUserKnownHostsFile=/x").unwrap(),
            "--ssh-option=Port=2022 --ssh-option=IdentityFile=~/.ssh/a b --ssh-option=Compression=yes \
             --ssh-option=UserKnownHostsFile=/x"
        );

        // The defaults of pdsh.
        assert_eq!(ours("-2 -a -x -l%u %h").unwrap(), "");
        assert_eq!(
            ours("-l bob -o 'ConnectTimeout 5' -o BatchMode=yes -tt").unwrap(),
            "--user=bob --connect-timeout=5"
        );
        assert_eq!(ours("").unwrap(), "");
        for wrong in ["-Z", "host", "-p", "-F x", "'a"] {
            assert!(ours(wrong).is_err(), "{wrong}");
        }
    }
}
