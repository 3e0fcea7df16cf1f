//! What a case uses: its function, the items that it names, those that these name, and so on.
//!
//! Names are looked up as text. A word means every item of that name in its own file and in the modules
//! that this file speaks of; after a dot or `::` also every such method of a type
//! that is in use. Where that is not what the compiler does, it is too much rather than too little.

use std::collections::{BTreeSet, HashMap, HashSet};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use sha2::{Digest, Sha256};

/// The items of all files.
pub(crate) struct Uses {
    items: Vec<Item>,
    /// The path of each module: `cases::server::opts`.
    modules: Vec<String>,
    named: HashMap<String, Vec<usize>>,
    links: Vec<Links>,
}

struct Item {
    module: usize,
    names: BTreeSet<String>,
    /// The type that it is a method of.
    owner: Option<String>,
    /// Without comments and layout; empty for a name that is only brought in.
    code: String,
    words: Words,
}

/// What an item leads to.
struct Links {
    items: Vec<usize>,
    /// Methods, in use when their type is.
    methods: Vec<usize>,
    /// Of the code, if there is any.
    digest: Option<[u8; 32]>,
}

/// The names that code uses.
#[derive(Clone, Default)]
struct Words {
    all: BTreeSet<String>,
    /// Those after a dot or `::`.
    members: BTreeSet<String>,
    /// `crate::cases::small_disk`, and all that a path begins with.
    paths: BTreeSet<String>,
}

impl Uses {
    /// Reads files: each a module's path, and its text.
    pub(crate) fn read(files: &[(String, String)]) -> Result<Self, String> {
        let mut items = Vec::new();
        // For each module those that its text speaks of, and itself.
        let mut spoken_of = Vec::new();
        let numbers: HashMap<&str, usize> =
            files.iter().enumerate().map(|(index, (path, _))| (path.as_str(), index)).collect();
        for (index, (path, text)) in files.iter().enumerate() {
            let code: TokenStream =
                text.parse().map_err(|error| format!("the file of {path}: {error}"))?;
            let before = items.len();
            split(code, index, &mut items);
            let paths = items[before..].iter().flat_map(|item: &Item| &item.words.paths);
            let modules = paths.filter_map(|spoken| numbers.get(absolute(path, spoken).as_str()));
            let mut is_spoken_of = vec![false; files.len()];
            modules.chain([&index]).for_each(|module| is_spoken_of[*module] = true);
            spoken_of.push(is_spoken_of);
        }
        let (mut named, mut methods) = (HashMap::new(), HashMap::new());
        for (index, item) in items.iter().enumerate() {
            let table = if item.owner.is_some() { &mut methods } else { &mut named };
            for name in &item.names {
                table.entry(name.clone()).or_insert_with(Vec::new).push(index);
            }
        }
        let links = items.iter().map(|item| {
            let sees = |home: usize| spoken_of[item.module][home];
            let found = item.words.all.iter().filter_map(|word| named.get(word)).flatten();
            let called = item.words.members.iter().filter_map(|word| methods.get(word)).flatten();
            Links {
                items: found.copied().filter(|&found| sees(items[found].module)).collect(),
                methods: called.copied().collect(),
                digest: (!item.code.is_empty()).then(|| Sha256::digest(&item.code).into()),
            }
        });
        let links = links.collect();
        let modules = files.iter().map(|(path, _)| path.clone()).collect();
        Ok(Self { items, modules, named, links })
    }

    /// The code of a function, as tokens with a space between them.
    pub(crate) fn function(&self, module: &str, name: &str) -> Option<&str> {
        self.find(module, name).map(|index| self.items[index].code.as_str())
    }

    /// A hash of the code that a function uses.
    pub(crate) fn hash(&self, module: &str, name: &str) -> Result<String, String> {
        let root =
            self.find(module, name).ok_or_else(|| format!("no function {name} in {module}"))?;
        let reached = self.reached(root);
        let mut digests: Vec<[u8; 32]> =
            reached.into_iter().filter_map(|index| self.links[index].digest).collect();
        // Where code stands does not matter.
        digests.sort_unstable();
        let hash = Sha256::digest(digests.concat());
        Ok(hash[..8].iter().map(|byte| format!("{byte:02x}")).collect())
    }

    fn find(&self, module: &str, name: &str) -> Option<usize> {
        let found = self.named.get(name)?;
        found.iter().copied().find(|&index| self.modules[self.items[index].module] == module)
    }

    fn reached(&self, root: usize) -> Vec<usize> {
        let mut reached = Vec::new();
        let mut seen = vec![false; self.items.len()];
        let mut types: HashSet<&str> = HashSet::new();
        // Methods that are called, of types that are not in use yet.
        let mut waiting: HashMap<&str, Vec<usize>> = HashMap::new();
        let mut next = vec![root];
        while let Some(index) = next.pop() {
            if std::mem::replace(&mut seen[index], true) {
                continue;
            }
            reached.push(index);
            let item = &self.items[index];
            if item.owner.is_none() && !item.code.is_empty() {
                for name in &item.names {
                    if types.insert(name) {
                        next.extend(waiting.remove(name.as_str()).unwrap_or_default());
                    }
                }
            }
            let links = &self.links[index];
            next.extend(links.items.iter().filter(|&&index| !seen[index]));
            for &method in links.methods.iter().filter(|&&index| !seen[index]) {
                match self.items[method].owner.as_deref() {
                    Some(owner) if !types.contains(owner) => {
                        waiting.entry(owner).or_default().push(method);
                    }
                    _ => next.push(method),
                }
            }
        }
        reached
    }
}

/// A path from the root, as a module means it.
fn absolute(module: &str, path: &str) -> String {
    let mut absolute: Vec<&str> = module.split("::").collect();
    for part in path.split("::") {
        match part {
            "crate" => absolute.clear(),
            "super" => drop(absolute.pop()),
            "self" => {}
            part => absolute.push(part),
        }
    }
    absolute.join("::")
}

// --- items

/// Splits a file or a block into its items.
fn split(code: TokenStream, module: usize, items: &mut Vec<Item>) {
    let mut current = Vec::new();
    for token in without_docs(code) {
        let ends = match &token {
            TokenTree::Punct(mark) => mark.as_char() == ';',
            TokenTree::Group(group) => {
                group.delimiter() == Delimiter::Brace && !ends_with_semicolon(&current)
            }
            _ => false,
        };
        current.push(token);
        if ends {
            add(std::mem::take(&mut current), module, items);
        }
    }
}

/// Whether the item that begins so goes on after a block.
fn ends_with_semicolon(start: &[TokenTree]) -> bool {
    let mut words = keywords(start);
    match words.next().as_deref() {
        Some("use" | "static" | "type") => true,
        Some("const") => !matches!(words.next().as_deref(), Some("fn" | "async" | "unsafe")),
        _ => false,
    }
}

/// The words of an item from its first keyword on: neither attributes nor visibility.
fn keywords(item: &[TokenTree]) -> impl Iterator<Item = String> {
    let mut words = item.iter().filter_map(|token| match token {
        TokenTree::Ident(word) => Some(word.to_string()),
        _ => None,
    });
    let first = words.by_ref().find(|word| word != "pub");
    first.into_iter().chain(words)
}

fn add(tokens: Vec<TokenTree>, module: usize, items: &mut Vec<Item>) {
    let words: Vec<String> = keywords(&tokens).collect();
    let Some(keyword) = words.first() else { return };
    let mut whole = item(module, tokens.clone());
    match keyword.as_str() {
        // Declarations of cases, and of modules elsewhere.
        "crate" => return,
        "mod" if matches!(tokens.last(), Some(TokenTree::Punct(_))) => return,
        "use" => return add_names(whole, items),
        "impl" => return add_impl(tokens, whole, items),
        "async" | "const" | "enum" | "fn" | "macro_rules" | "mod" | "static" | "struct"
        | "type" | "union" | "unsafe" => {
            let keywords = ["async", "const", "fn", "mut", "unsafe"];
            let mut names = words.into_iter().skip(1);
            whole.names.extend(names.find(|word| !keywords.contains(&word.as_str())));
        }
        // A trait is in use where its methods are. What a macro makes may have any of its words.
        _ => whole.names.clone_from(&whole.words.all),
    }
    items.push(whole);
}

/// Names that are brought into a module: others may mean them by it, or call them something else.
fn add_names(whole: Item, items: &mut Vec<Item>) {
    let is_renamed = whole.words.all.contains("as");
    for name in &whole.words.all {
        let names = BTreeSet::from([name.clone()]);
        let all = if is_renamed { whole.words.all.clone() } else { names.clone() };
        let words = Words { all, ..Words::default() };
        items.push(Item { module: whole.module, names, owner: None, code: String::new(), words });
    }
    items.push(Item { code: String::new(), ..whole });
}

/// The methods of a type are items of their own; what it does for a trait belongs to both.
fn add_impl(mut tokens: Vec<TokenTree>, mut whole: Item, items: &mut Vec<Item>) {
    let Some(TokenTree::Group(block)) = tokens.pop() else { return };
    let mut depth = 0;
    let mut is_trait = false;
    let mut of = Vec::new();
    let mut last = None;
    for token in tokens.iter().skip_while(|token| token.to_string() != "impl").skip(1) {
        match token.to_string().as_str() {
            "<" => depth += 1,
            ">" => depth -= 1,
            _ if depth > 0 => {}
            "where" => break,
            "for" => {
                is_trait = true;
                of.extend(last.take());
            }
            word if matches!(token, TokenTree::Ident(_)) => last = Some(word.to_owned()),
            _ => {}
        }
    }
    of.extend(last);
    if is_trait {
        whole.names.extend(of);
        return items.push(whole);
    }
    let first = items.len();
    split(block.stream(), whole.module, items);
    for method in &mut items[first..] {
        // It may call the type `Self`.
        method.words.all.extend(of.first().cloned());
        method.owner = of.first().cloned();
    }
}

fn item(module: usize, tokens: Vec<TokenTree>) -> Item {
    let tokens: TokenStream = tokens.into_iter().collect();
    let mut words = Words::default();
    read_words(tokens.clone(), "", &mut words);
    let mut code = String::new();
    write(tokens, &mut code);
    Item { module, names: BTreeSet::new(), owner: None, code, words }
}

// --- tokens

/// Collects the names in code; all that is in a list of `use` continues a path.
fn read_words(code: TokenStream, continued: &str, words: &mut Words) {
    let mut path = continued.to_owned();
    // The marks before a token.
    let mut before = String::new();
    for token in code {
        match &token {
            TokenTree::Punct(mark) => {
                let mark = mark.as_char();
                if !(matches!(mark, ':' | '.') && before == mark.to_string()) {
                    before.clear();
                }
                before.push(mark);
                match (before.as_str(), mark) {
                    ("::", _) => path.push_str("::"),
                    (_, ':') => {}
                    (_, ',') => continued.clone_into(&mut path),
                    _ => path.clear(),
                }
                continue;
            }
            // A lifetime.
            TokenTree::Ident(_) if before == "'" => {}
            TokenTree::Ident(word) => {
                let word = word.to_string();
                if path.ends_with("::") || before == "." {
                    words.members.insert(word.clone());
                }
                if !path.ends_with("::") {
                    path.clear();
                }
                path.push_str(&word);
                words.paths.insert(path.clone());
                words.all.insert(word);
            }
            TokenTree::Group(group) => {
                read_words(group.stream(), if path.ends_with("::") { &path } else { "" }, words);
                path.clear();
            }
            // `{NAME}` in a format.
            TokenTree::Literal(literal) => {
                for part in literal.to_string().split('{').skip(1) {
                    let name = part.chars().take_while(|c| c.is_alphanumeric() || *c == '_');
                    words.all.insert(name.collect());
                }
            }
        }
        before.clear();
    }
}

/// Writes code with a space after each token; a comma before a closing bracket is layout.
fn write(code: TokenStream, out: &mut String) {
    let mut tokens = without_docs(code).into_iter().peekable();
    while let Some(token) = tokens.next() {
        match token {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Parenthesis => ("( ", ") "),
                    Delimiter::Brace => ("{ ", "} "),
                    Delimiter::Bracket => ("[ ", "] "),
                    Delimiter::None => ("", ""),
                };
                out.push_str(open);
                write(group.stream(), out);
                out.push_str(close);
            }
            TokenTree::Punct(mark) if mark.as_char() == ',' && tokens.peek().is_none() => {}
            token => {
                out.push_str(&token.to_string());
                out.push(' ');
            }
        }
    }
}

/// The tokens without comments: those of documentation come as attributes.
fn without_docs(code: TokenStream) -> Vec<TokenTree> {
    let mut tokens: Vec<TokenTree> = Vec::new();
    for token in code {
        let is_doc = matches!(&token, TokenTree::Group(group)
            if group.delimiter() == Delimiter::Bracket
                && group.stream().into_iter().next().is_some_and(|first| first.to_string() == "doc"));
        let mark = |token: Option<&TokenTree>, mark| matches!(token, Some(TokenTree::Punct(found)) if found.as_char() == mark);
        if is_doc && mark(tokens.last(), '!') {
            tokens.pop();
        }
        if is_doc && mark(tokens.last(), '#') {
            tokens.pop();
        } else {
            tokens.push(token);
        }
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARED: &str = r#"
        /// A server.
        pub(crate) struct Server { port: u16 }
        impl Server {
            pub(crate) fn start() -> Self { Self { port: free_port() } }
            pub(crate) fn get(&self, path: &str) -> Response { fetch(path) }
            pub(crate) fn log(&self) -> String { format!("{TAIL}") }
        }
        impl Drop for Server { fn drop(&mut self) { kill(self.port) } }
        pub(crate) struct Response;
        impl Response { pub(crate) fn json(&self) {} }
        pub(crate) struct Container;
        impl Container { pub(crate) fn json(&self) { engine() } }
        fn free_port() -> u16 { 1 }
        fn kill(port: u16) {}
        fn fetch(path: &str) -> Response { Response }
        fn engine() {}
        const TAIL: usize = 40;
    "#;

    const CASES: &str = r#"
        use crate::cases::servers::Server;
        use super::disk::{CIPHERS, look as see};
        fn starts() { Server::start(); }
        fn asks() { Server::start().get("/").json(); }
        fn logs() { let server = Server::start(); server.log(); }
        fn reads() { see(); }
        fn alone() { 1; }
    "#;

    const FILES: [(&str, &str); 5] = [
        ("cases::servers", SHARED),
        ("cases::field::full", CASES),
        ("cases::field::disk", "pub fn look() { ring() } fn ring() {} pub const CIPHERS: u8 = 3;"),
        ("cases::field", "mod disk; mod full;"),
        ("cases::other", "fn look() {} fn ring() {}"),
    ];

    /// The functions whose hash is another one after a change.
    fn changed(from: &str, to: &str) -> Vec<&'static str> {
        let hashes = |change: &dyn Fn(&str) -> String| {
            let files = FILES.map(|(module, text)| (module.to_owned(), change(text)));
            let uses = Uses::read(&files).expect("it reads");
            let hash = |name| uses.hash("cases::field::full", name).expect("there is one");
            ["starts", "asks", "logs", "reads", "alone"].map(|name| (name, hash(name)))
        };
        assert!(FILES.iter().any(|(_, text)| text.contains(from)), "{from}");
        let before = hashes(&str::to_owned);
        let after = hashes(&|text| text.replace(from, to));
        let pairs = before.into_iter().zip(after);
        pairs.filter(|(before, after)| before != after).map(|((name, _), _)| name).collect()
    }

    #[test]
    fn what_is_named_counts_and_what_that_names() {
        let with_server = ["starts", "asks", "logs"];
        assert_eq!(changed("u16 { 1 }", "u16 { 2 }"), with_server);
        assert_eq!(changed("struct Server {", "struct Server { host: u8,"), with_server);
        assert_eq!(changed("{ 1; }", "{ 2; }"), ["alone"]);
        assert_eq!(changed("{ ring() }", "{ ring(); }"), ["reads"]);
        assert_eq!(changed("fn ring() {} pub", "fn ring() { () } pub"), ["reads"]);
    }

    #[test]
    fn methods_count_where_they_are_called() {
        assert_eq!(changed("{ fetch(path) }", "{ fetch(path); }"), ["asks"]);
        assert_eq!(changed("Response { Response }", "Response { Response {} }"), ["asks"]);
        // A method of that name, but no such type in sight.
        assert_eq!(changed("{ engine() }", "{ engine(); }"), Vec::<&str>::new());
        assert_eq!(
            changed("pub(crate) fn start()", "fn stop(&self) {} pub(crate) fn start()"),
            Vec::<&str>::new()
        );
    }

    #[test]
    fn what_nobody_names_may_count_too() {
        // It runs when a server is dropped.
        assert_eq!(changed("kill(self.port)", "kill(0)"), ["starts", "asks", "logs"]);
        // It is named in a text.
        assert_eq!(changed("usize = 40", "usize = 50"), ["logs"]);
    }

    #[test]
    fn layout_and_place_do_not_count() {
        let nobody = Vec::<&str>::new();
        assert_eq!(changed("/// A server.", "/// One.\n // Two."), nobody);
        assert_eq!(changed("fn get(&self, path: &str)", "fn get(\n&self,\npath: &str,\n)"), nobody);
        assert_eq!(changed("fn kill(port: u16) {}", ""), ["starts", "asks", "logs"]);
        assert_eq!(changed("mod disk; mod full;", "mod disk; mod full; mod look;"), nobody);
        assert_eq!(changed("fn look() {} fn ring() {}", "fn look() { () }"), nobody);
    }
}
