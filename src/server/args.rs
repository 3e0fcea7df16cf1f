//! The arguments of a subcommand.

/// Words and flags. Flags may come in any order, with one or two dashes.
#[derive(Debug)]
pub(super) struct Args {
    pub words: Vec<String>,
    flags: Vec<(String, String)>,
}

impl Args {
    /// Returns `None` if the arguments ask for help.
    pub fn parse(
        args: &[String],
        switches: &[&str],
        values: &[&str],
        usage: &str,
    ) -> Result<Option<Self>, String> {
        let (mut words, mut flags) = (Vec::new(), Vec::new());
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let Some(flag) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) else {
                words.push(arg.clone());
                continue;
            };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (flag, None),
            };
            let value = if ["h", "help"].contains(&name) {
                return Ok(None);
            } else if switches.contains(&name) && value.is_none() {
                String::new()
            } else if values.contains(&name) {
                let value = value.or_else(|| args.next().cloned());
                value.ok_or_else(|| format!("flag needs an argument: --{name}"))?
            } else {
                return Err(format!("flag not understood here: {arg}\n\n{usage}"));
            };
            flags.push((name.to_owned(), value));
        }
        Ok(Some(Self { words, flags }))
    }

    pub fn value(&self, name: &str) -> Option<&str> {
        self.flags.iter().rev().find(|(known, _)| known == name).map(|(_, value)| &value[..])
    }

    pub fn is_set(&self, name: &str) -> bool {
        self.value(name).is_some()
    }
}
