//! A tab of headless Chromium, driven by the DevTools protocol over a pipe.

use nats_testkit::Server;
use rustix::process::{Pid, Signal, getuid, kill_process_group};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// How long the page may take for something that must happen. It draws every five seconds.
const PATIENCE: Duration = Duration::from_secs(120);

/// What the user can reach: the dialog if one is open, or else the page.
const FRONT: &str = "(document.querySelector('dialog') ?? document)";

pub struct Tab {
    process: Child,
    input: Receiver<Value>,
    session: Value,
    calls: u64,
    /// Uncaught errors of the page, and violations of its content security policy.
    errors: Vec<String>,
    pub dir: TempDir,
    /// Browsers are heavy, so tests take turns.
    _turn: MutexGuard<'static, ()>,
}

impl Tab {
    /// Starts Chromium; nothing if it is not installed.
    pub fn start() -> Option<Self> {
        static TURN: Mutex<()> = Mutex::new(());
        let path = std::env::var_os("PATH").unwrap_or_default();
        if !std::env::split_paths(&path).any(|dir| dir.join("chromium").is_file()) {
            nats_testkit::skips::skip("no chromium on the PATH");
            return None;
        }
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let dir = TempDir::new().unwrap();
        let mut process = chromium(dir.path());
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, input) = channel();
        std::thread::spawn(move || {
            let mut messages = output.split(0).map_while(Result::ok);
            messages.all(|message| sender.send(serde_json::from_slice(&message).unwrap()).is_ok())
        });
        let (session, errors) = (Value::Null, Vec::new());
        let mut tab = Self { process, input, session, calls: 0, errors, dir, _turn: turn };
        let downloads = json!({"behavior": "allow", "downloadPath": tab.dir.path()});
        tab.call("Browser.setDownloadBehavior", downloads);
        let target = tab.call("Target.createTarget", json!({"url": "about:blank"}));
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        tab.session = tab.call("Target.attachToTarget", attach)["sessionId"].take();
        tab.call("Runtime.enable", json!({}));
        tab.call("Log.enable", json!({}));
        Some(tab)
    }

    /// Calls a method of the protocol, and returns its result.
    pub fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut request = json!({"id": self.calls, "method": method, "params": params});
        if !self.session.is_null() {
            request["sessionId"] = self.session.clone();
        }
        let stdin = self.process.stdin.as_mut().unwrap();
        stdin.write_all(format!("{request}\0").as_bytes()).unwrap();
        loop {
            let mut message = self.input.recv_timeout(PATIENCE).expect("Chromium answers");
            if message["id"] == self.calls {
                return message["result"].take();
            }
            let refused = message["params"]["entry"]["source"] == "security";
            if refused || message["method"] == "Runtime.exceptionThrown" {
                self.errors.push(message["params"].to_string());
            }
        }
    }

    /// The value of a JavaScript expression; null if it throws.
    pub fn eval(&mut self, expression: &str) -> Value {
        let params = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let mut answer = self.call("Runtime.evaluate", params);
        match answer["exceptionDetails"].is_null() {
            true => answer["result"]["value"].take(),
            false => Value::Null,
        }
    }

    /// Waits until an expression is true, and calls `meanwhile` between tries.
    #[track_caller]
    pub fn until_with(&mut self, condition: &str, mut meanwhile: impl FnMut()) {
        let end = Instant::now() + PATIENCE;
        while self.eval(&format!("Boolean({condition})")) != true {
            assert!(self.errors.is_empty(), "{:#?}", self.errors);
            assert!(
                Instant::now() < end,
                "{}: {condition}\n{}",
                nats_testkit::TIME_IS_UP,
                self.text()
            );
            meanwhile();
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    #[track_caller]
    pub fn until(&mut self, condition: &str) {
        self.until_with(condition, || {});
    }

    pub fn text(&mut self) -> String {
        self.eval("document.body.innerText").as_str().unwrap_or_default().to_owned()
    }

    /// Waits until an element that `selector` matches has this text in it.
    #[track_caller]
    pub fn see(&mut self, selector: &str, text: &str) {
        self.until(&with_text(selector, text));
    }

    /// Loads the console of a server.
    #[track_caller]
    pub fn open(&mut self, server: &Server) {
        // The previous page has the same heading, and lives on for a moment.
        self.eval("window.isPrevious = true");
        let url = format!("http://127.0.0.1:{}/console", server.http);
        self.call("Page.navigate", json!({"url": url}));
        self.until("!window.isPrevious");
        self.see("h1", "Overview");
    }

    /// Reloads the page, until it is drawn.
    #[track_caller]
    pub fn reload(&mut self) {
        self.eval("window.isPrevious = true");
        self.call("Page.reload", json!({}));
        self.until("!window.isPrevious && document.querySelector('#bar button')");
    }

    /// Waits until the findings of the overview have one of this kind with this text.
    #[track_caller]
    pub fn finds(&mut self, kind: &str, text: &str) {
        self.see(&format!(".finding[data-kind={kind}] strong"), text);
    }

    /// Waits until the overview has no finding, or only that of a slow disk, which a busy machine has.
    #[track_caller]
    pub fn finds_nothing(&mut self) {
        let only_disk = "document.querySelector('.finding') && \
                         !document.querySelector('.finding:not([data-kind=slow-sync])')";
        self.until(&format!("({}) || ({only_disk})", with_text(".blank", "Nothing is wrong")));
    }

    /// Waits until the first cells of the rows have these texts.
    #[track_caller]
    pub fn lists(&mut self, texts: &[impl ToString]) {
        let texts = json!(texts.iter().map(ToString::to_string).collect::<Vec<_>>());
        let cells = "[...document.querySelectorAll('td:first-child')].map((c) => c.textContent)";
        self.until(&format!("{cells}.join() === {texts}.join()"));
    }

    /// Follows a link to a screen, such as `streams/A/ORDERS?tab=messages`, until it is drawn.
    #[track_caller]
    pub fn go(&mut self, address: &str) {
        let hash = json!(format!("#/{address}"));
        self.eval(&format!(
            "new Promise((done) => {{ if (location.hash === {hash}) done(); \
             addEventListener('hashchange', () => done(), {{once: true}}); location.hash = {hash} }})"
        ));
        self.until("!document.querySelector('main').ariaBusy");
    }

    /// Clicks the last button or link with this text, once there is one that is enabled.
    #[track_caller]
    pub fn click(&mut self, text: &str) {
        let text = json!(text);
        self.until(&format!(
            "[...{FRONT}.querySelectorAll('button, a')]\
             .findLast((one) => one.textContent === {text} && !one.disabled).click() ?? true"
        ));
    }

    #[track_caller]
    pub fn fill(&mut self, name: &str, value: &str) {
        let value = json!(value);
        self.set_field(name, &format!("field.value = {value}"));
    }

    /// Chooses a file with this content.
    #[track_caller]
    pub fn choose_file(&mut self, content: &str) {
        let file = format!("new File([{}], 'chosen.txt')", json!(content));
        let choose = format!("const files = new DataTransfer(); files.items.add({file})");
        self.set_field("file", &format!("{choose}; field.files = files.files"));
    }

    #[track_caller]
    fn set_field(&mut self, name: &str, statement: &str) {
        self.until(&format!(
            "((field) => {{ {statement}; return ['input', 'change'].map((type) => \
             field.dispatchEvent(new Event(type, {{bubbles: true}}))) }})\
             ({FRONT}.querySelector('[name={name}]'))"
        ));
    }

    /// Presses a key that types a character.
    pub fn press(&mut self, key: &str, text: &str) {
        self.call("Input.dispatchKeyEvent", json!({"type": "keyDown", "key": key, "text": text}));
        self.call("Input.dispatchKeyEvent", json!({"type": "keyUp", "key": key}));
    }

    /// Opens the dialog of a button, and fills its fields.
    #[track_caller]
    pub fn prepare(&mut self, verb: &str, fields: &[(&str, &str)]) {
        self.click(verb);
        self.until("document.querySelector('dialog')");
        for (name, value) in fields {
            self.fill(name, value);
        }
    }

    /// Confirms the dialog, and waits until it has closed with success.
    #[track_caller]
    pub fn confirm(&mut self, verb: &str) {
        self.click(verb);
        self.until("!document.querySelector('dialog')");
    }

    #[track_caller]
    pub fn act(&mut self, verb: &str, fields: &[(&str, &str)]) {
        self.prepare(verb, fields);
        self.confirm(verb);
    }

    /// Logs in as the user whose password is its name.
    #[track_caller]
    pub fn log_in(&mut self, user: &str) {
        self.act("Log in", &[("user", user), ("pass", user)]);
    }
}

/// An expression for whether an element that `selector` matches has this text in it.
pub fn with_text(selector: &str, text: &str) -> String {
    let (selector, text) = (json!(selector), json!(text));
    format!(
        "[...document.querySelectorAll({selector})].some((e) => e.textContent.includes({text}))"
    )
}

/// Chromium reads the protocol from descriptor 3 and writes it to 4.
fn chromium(dir: &Path) -> Child {
    Command::new("sh")
        .args(["-c", "exec chromium \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1", "chromium"])
        .args(["--headless", "--remote-debugging-pipe", "--window-size=1280,900", "--disable-gpu"])
        .args(["--no-first-run", "--no-startup-window", "--disable-dev-shm-usage"])
        // Its own toolbar and extensions would take a third of the time that it needs to start.
        .args(["--disable-extensions", "--disable-component-extensions-with-background-pages"])
        .arg("--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,InitialWebUI,WebUIReloadButton,PreloadTopChromeWebUI")
        // It reaches nothing but the test's own ports.
        .args(["--disable-background-networking", "--disable-component-update"])
        .args(["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"])
        // Chromium has no sandbox for root.
        .args(getuid().is_root().then_some("--no-sandbox"))
        .arg(format!("--user-data-dir={}", dir.join("profile").display()))
        .envs([("HOME", dir), ("TMPDIR", dir)])
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

impl Drop for Tab {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _ = self.process.wait();
        assert!(std::thread::panicking() || self.errors.is_empty(), "{:#?}", self.errors);
    }
}
