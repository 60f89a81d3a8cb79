use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use keymesh_client::data_key::DataKey;
use keymesh_wire::secret::SecretBytes;
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::prompts::header::tests::{token, volume};

type Shared<T> = Rc<RefCell<T>>;

/// A console whose prompts a test opens and closes.
#[derive(Clone, Default)]
struct Console {
    open: Shared<Vec<Prompt>>,
    given: Shared<Vec<String>>,
    answers: Shared<Vec<Answer>>,
}

impl Prompts for Console {
    fn open(&mut self) -> Vec<Prompt> {
        self.open.borrow().clone()
    }

    fn wait(&mut self, _: Duration) {}

    fn answer(&mut self, prompt: &Prompt, _: &Passphrase) -> Answer {
        let answer = self.answers.borrow_mut().pop().unwrap_or(Answer::Given);
        if matches!(answer, Answer::Given | Answer::Wrong) {
            self.given.borrow_mut().push(prompt.serial.clone());
            self.open.borrow_mut().retain(|open| open.serial != prompt.serial);
        }
        answer
    }
}

/// A source that returns keys, or a reason for their delay.
#[derive(Clone, Default)]
struct Keys {
    delay: Shared<Option<Delay>>,
    asked: Shared<Vec<Vec<Request>>>,
    /// A byte of the key of each lessee that is not distrusted, the nearest last. Without any, the key is a quorum key.
    lessees: Shared<Vec<u8>>,
}

impl Source for Keys {
    fn get(&mut self, requests: &[Request]) -> Vec<Result<Passphrase, Delay>> {
        self.asked.borrow_mut().push(requests.to_vec());
        let byte = self.lessees.borrow().last().copied().unwrap_or(7);
        let key = || Passphrase::of(&DataKey::new(&SecretBytes::from_vec(vec![byte; 32])).expect("a key"));
        requests.iter().map(|_| self.delay.borrow().clone().map_or_else(|| Ok(key()), Err)).collect()
    }

    fn instance(&mut self) -> Option<String> {
        Some("i-0abc".to_owned())
    }

    fn distrust(&mut self, _: &Request) -> Option<SocketAddr> {
        self.lessees.borrow_mut().pop().map(|byte| SocketAddr::from(([127, 0, 0, 1], byte.into())))
    }
}

struct Fixture {
    folder: TempDir,
    console: Console,
    keys: Keys,
    said: Arc<Mutex<Vec<String>>>,
    answerer: Answerer<Console, Keys>,
    started: Instant,
}

impl Fixture {
    /// Creates volumes `root` and `data` with tokens, and `other` without.
    fn new(expected: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        for (name, tokens) in
            [("root", json!({ "0": token(1) })), ("data", json!({ "0": token(2) })), ("other", json!({}))]
        {
            volume(folder.path(), name, &tokens);
        }
        let (console, keys, said) = (Console::default(), Keys::default(), Arc::new(Mutex::new(Vec::new())));
        let lines = said.clone();
        let say = move |line: &str| lines.lock().expect("lines").push(line.to_owned());
        let expected = expected.iter().map(|name| folder.path().join(name)).collect();
        let answerer = Answerer::new(console.clone(), keys.clone(), expected, say);
        Self { folder, console, keys, said, answerer, started: Instant::now() }
    }

    fn ask(&self, serial: &str, volume: &str) {
        let prompt = Prompt { serial: serial.into(), volume: self.folder.path().join(volume) };
        self.console.open.borrow_mut().push(prompt);
    }

    /// Runs a step this many seconds after the start, however slow this machine is.
    fn step(&mut self, after: u64) -> Duration {
        self.answerer.step(self.started + Duration::from_secs(after))
    }

    fn given(&self) -> Vec<String> {
        self.console.given.borrow().clone()
    }

    fn said(&self) -> Vec<String> {
        self.said.lock().expect("lines").clone()
    }
}

#[test]
fn requests_all_keys_at_once_and_answers_prompts_as_they_open() {
    let mut fixture = Fixture::new(&["root", "data", "other", "missing"]);
    assert_eq!(fixture.step(0), MAX_WAIT);
    fixture.ask("a", "root");
    fixture.step(0);
    assert_eq!(fixture.given(), ["a"]);
    fixture.ask("b", "data");
    fixture.step(0);
    assert_eq!(fixture.given(), ["a", "b"]);
    let asked = fixture.keys.asked.borrow();
    assert_eq!(asked.iter().map(Vec::len).collect::<Vec<_>>(), [2], "one request must get both keys");
}

#[test]
fn ignores_volumes_without_a_keymesh_token() {
    let mut fixture = Fixture::new(&[]);
    fixture.ask("a", "other");
    assert_eq!(fixture.step(0), MAX_WAIT);
    assert!(fixture.given().is_empty() && fixture.said().is_empty() && fixture.keys.asked.borrow().is_empty());
}

#[test]
fn tries_a_wrong_key_once_and_then_leaves_the_prompt_to_the_user() {
    let mut fixture = Fixture::new(&[]);
    for (after, serial) in [(0, "a"), (5, "b"), (100, "c"), (400, "d")] {
        fixture.console.open.borrow_mut().clear();
        fixture.ask(serial, "root");
        fixture.step(after);
    }
    assert_eq!(fixture.given(), ["a"]);
    let said = fixture.said();
    assert_eq!(said.len(), 2, "{said:?}");
    assert!(said[1].contains("root") && said[1].contains("key slot"), "{said:?}");
    // After a long time, the key is tried again.
    fixture.console.open.borrow_mut().clear();
    fixture.step(500);
    fixture.ask("e", "root");
    fixture.step(1000);
    assert_eq!(fixture.given(), ["a", "e"]);
}

#[test]
fn repeats_a_right_key_if_its_prompt_may_have_used_that_of_another_volume() {
    let given = |opens| {
        let mut fixture = Fixture::new(&[]);
        fixture.answerer.opens = opens;
        fixture.ask("a", "root");
        for (after, serial) in [(0, "b"), (1, "c"), (2, "d")] {
            fixture.ask(serial, "data");
            fixture.step(after);
        }
        assert_eq!(fixture.keys.asked.borrow().len(), 1);
        fixture.given()
    };
    assert_eq!(given(|_, _| true), ["a", "b", "c"], "one other volume can displace it only once");
    assert_eq!(given(|_, _| false), ["a", "b"]);
}

#[test]
fn a_prompt_that_reads_its_answer_late_does_not_mean_a_wrong_key() {
    let mut fixture = Fixture::new(&[]);
    fixture.ask("a", "root");
    fixture.step(0);
    fixture.ask("a", "root");
    fixture.step(1);
    assert_eq!((fixture.given().len(), fixture.said().len()), (1, 1));
}

#[test]
fn does_not_repeat_a_key_that_the_prompt_rejected() {
    let mut fixture = Fixture::new(&[]);
    fixture.console.answers.borrow_mut().push(Answer::Wrong);
    fixture.ask("a", "root");
    fixture.step(0);
    fixture.ask("b", "root");
    fixture.step(1);
    assert_eq!(fixture.given(), ["a"]);
}

#[test]
fn opens_a_volume_again_after_it_was_closed() {
    let mut fixture = Fixture::new(&[]);
    fixture.ask("a", "root");
    fixture.step(0);
    fixture.answerer.is_open = |_| true;
    fixture.step(1);
    fixture.answerer.is_open = |_| false;
    fixture.ask("b", "root");
    fixture.step(2);
    assert_eq!(fixture.given(), ["a", "b"]);
}

#[test]
fn a_prompt_that_is_not_ready_gets_its_key_later_without_another_request() {
    let mut fixture = Fixture::new(&[]);
    fixture.console.answers.borrow_mut().extend([Answer::Later, Answer::Later]);
    fixture.ask("a", "root");
    assert_eq!(fixture.step(0), POLL_INTERVAL);
    fixture.step(1);
    fixture.step(2);
    assert_eq!(fixture.given(), ["a"]);
    assert_eq!(fixture.keys.asked.borrow().len(), 1);
}

#[test]
fn waits_for_a_key_with_one_line_for_each_reason_and_one_request_id() {
    let mut fixture = Fixture::new(&[]);
    *fixture.keys.delay.borrow_mut() = Some(Delay::Unreachable("10.0.0.1:7443: no route".into()));
    fixture.ask("a", "root");
    fixture.step(0);
    fixture.step(0);
    assert_eq!(fixture.keys.asked.borrow().len(), 1, "there must be a delay between attempts");
    for hour in 1..10 {
        fixture.answerer.next = Instant::now();
        assert!(fixture.step(hour * 3600) <= MAX_PAUSE);
    }
    *fixture.keys.delay.borrow_mut() = Some(Delay::Refused("not permitted".into()));
    fixture.answerer.next = Instant::now();
    fixture.step(40_000);
    *fixture.keys.delay.borrow_mut() = None;
    fixture.answerer.next = Instant::now();
    fixture.step(50_000);
    assert_eq!(fixture.given(), ["a"]);
    let asked = fixture.keys.asked.borrow();
    assert!(asked.len() == 12 && asked.iter().all(|requests| requests[0].id == asked[0][0].id));
    let said = fixture.said();
    assert_eq!(said.len(), 3, "{said:?}");
    let id = asked[0][0].id.to_string();
    assert!(
        said[0].contains("10.0.0.1:7443: no route") && said[0].contains(&id) && said[0].contains("i-0abc"),
        "{said:?}"
    );
    assert!(said[1].contains("not permitted"), "{said:?}");
}

#[test]
fn a_new_prompt_does_not_wait_for_the_delay_of_another() {
    let mut fixture = Fixture::new(&[]);
    *fixture.keys.delay.borrow_mut() = Some(Delay::Refused("refused".into()));
    fixture.ask("a", "root");
    fixture.step(0);
    *fixture.keys.delay.borrow_mut() = None;
    fixture.ask("b", "data");
    fixture.step(0);
    assert_eq!(fixture.given(), ["a", "b"]);
}

#[test]
fn after_a_wrong_key_tries_that_of_one_other_node_unless_it_is_the_same() {
    for (lessees, answered) in [(vec![9, 8, 66], &["a", "b"][..]), (vec![9, 8, 8], &["a"])] {
        let mut fixture = Fixture::new(&[]);
        *fixture.keys.lessees.borrow_mut() = lessees;
        for (after, serial) in [(0, "a"), (5, "b"), (10, "c")] {
            fixture.console.open.borrow_mut().clear();
            fixture.ask(serial, "root");
            fixture.step(after);
        }
        assert_eq!(fixture.given(), answered);
        let said = fixture.said();
        assert_eq!(said.iter().any(|line| line.ends_with("replace the node at 127.0.0.1:66")), answered.len() == 2);
        assert!(said.last().is_some_and(|line| line.ends_with("type its passphrase")), "{said:?}");
    }
}
