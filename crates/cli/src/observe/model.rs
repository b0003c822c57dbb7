//! What the screen shows, and how keys change it. Independent of the terminal.

use std::{collections::VecDeque, time::Instant};

use clap::ValueEnum as _;
use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use serde_json::Value;

use super::{
    Question,
    columns::{Column, View, columns},
};

/// The messages of clients that are kept for the screen.
const MESSAGES_MAX: usize = 200;

/// What the user does at the moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Mode {
    List,
    /// Types a filter. The old one returns with Esc.
    Filter {
        before: String,
    },
    /// Looks at all values of a row, and at the messages of a socket or topic. The row stays, also when the list has another order.
    Detail {
        row: Value,
    },
    /// Is asked whether to disconnect a socket.
    Confirm {
        node: String,
        socket: String,
        client: String,
    },
    Help,
}

/// What a key requires of the program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    Quit,
    /// The question has changed.
    Ask,
    /// Show the messages of these topics as they pass.
    Follow(Vec<String>),
    Disconnect {
        node: String,
        socket: String,
    },
}

#[derive(Debug)]
pub(super) struct Model {
    pub(super) question: Question,
    pub(super) rows: Vec<Value>,
    /// The nodes of the cluster, for the summary.
    pub(super) nodes: Vec<Value>,
    /// Why the last question has failed.
    pub(super) failure: Option<String>,
    pub(super) missing: Vec<Value>,
    pub(super) selected: usize,
    pub(super) mode: Mode,
    pub(super) is_paused: bool,
    /// The rows of the current question have not arrived yet.
    pub(super) is_loading: bool,
    /// The last problem or result, until the next key.
    pub(super) message: Option<String>,
    /// When the list of nodes last arrived.
    pub(super) nodes_at: Instant,
    /// Why it has not arrived since.
    pub(super) outage: Option<String>,
    /// The admin port in use, if it is not the first one.
    pub(super) other_port: Option<String>,
    /// The newest messages of the selected socket or topic, newest first.
    pub(super) messages: VecDeque<Value>,
    pub(super) columns: Vec<Column>,
    sort_columns: Vec<String>,
}

impl Model {
    pub(super) fn new(question: Question, first: Value) -> Self {
        let mut model = Self {
            question: question.clone(),
            rows: Vec::new(),
            nodes: Vec::new(),
            failure: None,
            missing: Vec::new(),
            selected: 0,
            mode: Mode::List,
            is_paused: false,
            is_loading: true,
            message: None,
            nodes_at: Instant::now(),
            outage: None,
            other_port: None,
            messages: VecDeque::new(),
            columns: Vec::new(),
            sort_columns: Vec::new(),
        };
        model.answered(&question, first);
        model
    }

    /// Takes an answer, or shows why there is none until the next one arrives.
    pub(super) fn arrived(&mut self, question: &Question, answer: Result<Value, String>) {
        self.failure = answer.map(|answer| self.answered(question, answer)).err();
    }

    /// Takes the list of all nodes, or the reason for its absence.
    pub(super) fn nodes_arrived(&mut self, answer: Result<Value, String>) {
        self.outage = answer.map(|answer| self.answered(&Question::nodes(), answer)).err();
        if self.outage.is_none() {
            self.nodes_at = Instant::now();
        }
    }

    /// Takes the answer to a question, unless another one has been asked since.
    pub(super) fn answered(&mut self, question: &Question, mut answer: Value) {
        let list = |value: Value| if let Value::Array(rows) = value { rows } else { Vec::new() };
        if question.view == View::Nodes && question.filter.is_empty() && question.node.is_none() {
            self.nodes = list(answer["rows"].clone());
        }
        if *question != self.question || (self.is_paused && !self.is_loading) {
            return;
        }
        self.question.sort = answer["sort"].as_str().map(str::to_owned);
        self.columns = columns(&answer);
        self.sort_columns = list(answer["sort_columns"].take())
            .iter()
            .filter_map(|column| column.as_str().map(str::to_owned))
            .collect();
        // The selection stays on its row. Before it was moved, the first row is selected.
        let before = self.row().filter(|_| self.selected > 0 || matches!(self.mode, Mode::Detail { .. })).cloned();
        self.rows = list(answer["rows"].take());
        self.missing = list(answer["missing"].take());
        self.selected = self.selected.min(self.rows.len().saturating_sub(1));
        let same = |row: Value| self.rows.iter().position(|newer| identity(newer) == identity(&row));
        if let Some(index) = before.and_then(same) {
            self.selected = index;
            if let Mode::Detail { row } = &mut self.mode {
                row.clone_from(&self.rows[index]);
            }
        }
        self.is_loading = false;
    }

    /// Takes a message of the selected socket or topic.
    pub(super) fn passed(&mut self, message: Value) {
        if !self.is_paused {
            self.messages.push_front(message);
            self.messages.truncate(MESSAGES_MAX);
        }
    }

    /// The opened or selected row.
    pub(super) fn row(&self) -> Option<&Value> {
        if let Mode::Detail { row } = &self.mode { Some(row) } else { self.rows.get(self.selected) }
    }

    pub(super) fn press(&mut self, key: KeyEvent) -> Option<Request> {
        if key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
            return Some(Request::Quit);
        }
        self.message = None;
        match std::mem::replace(&mut self.mode, Mode::List) {
            Mode::List => self.press_in_list(key.code),
            Mode::Filter { before } => self.type_filter(key.code, before),
            Mode::Confirm { node, socket, .. } => {
                (key.code == KeyCode::Char('y')).then_some(Request::Disconnect { node, socket })
            }
            Mode::Detail { row } => match key.code {
                KeyCode::Enter | KeyCode::Up | KeyCode::Down => {
                    self.press_in_list(key.code);
                    self.open_row()
                }
                KeyCode::Char('p' | 'x') => {
                    self.mode = Mode::Detail { row };
                    self.press_in_list(key.code)
                }
                _ => None,
            },
            Mode::Help => None,
        }
    }

    fn press_in_list(&mut self, key: KeyCode) -> Option<Request> {
        let last = self.rows.len().saturating_sub(1);
        match key {
            KeyCode::Esc if !self.question.filter.is_empty() => {
                self.question.filter.clear();
                return self.ask();
            }
            KeyCode::Char('q') | KeyCode::Esc => return Some(Request::Quit),
            KeyCode::Char(digit @ '0'..='9') => {
                // 0 follows 9, as on a keyboard.
                let index = (digit as usize - '0' as usize + 9) % 10;
                return View::value_variants().get(index).and_then(|view| self.open(*view));
            }
            KeyCode::Tab => return self.open(self.neighbour(1)),
            KeyCode::BackTab => return self.open(self.neighbour(View::value_variants().len() - 1)),
            KeyCode::Up | KeyCode::Char('k') => self.selected = self.selected.saturating_sub(1),
            KeyCode::Down | KeyCode::Char('j') => self.selected = (self.selected + 1).min(last),
            KeyCode::PageUp => self.selected = self.selected.saturating_sub(10),
            KeyCode::PageDown => self.selected = (self.selected + 10).min(last),
            KeyCode::Home => self.selected = 0,
            KeyCode::End => self.selected = last,
            KeyCode::Enter if !self.rows.is_empty() => return self.open_row(),
            KeyCode::Char('/') => self.mode = Mode::Filter { before: self.question.filter.clone() },
            KeyCode::Char('?') => self.mode = Mode::Help,
            KeyCode::Char('p') => self.is_paused = !self.is_paused,
            KeyCode::Char('r') => {
                self.question.reverse = !self.question.reverse;
                return self.ask();
            }
            KeyCode::Char('s') => {
                self.question.sort = next(&self.sort_columns, self.question.sort.as_ref());
                return self.ask();
            }
            KeyCode::Char('n') => {
                let members = self.nodes.iter().filter(|node| node["left_s"].is_null());
                let names: Vec<_> = members.filter_map(|node| node["node"].as_str().map(str::to_owned)).collect();
                let is_last = self.question.node.is_some() && self.question.node.as_ref() == names.last();
                self.question.node = if is_last { None } else { next(&names, self.question.node.as_ref()) };
                return self.ask();
            }
            KeyCode::Char('x') if self.question.view == View::Sockets => self.confirm(),
            _ => {}
        }
        None
    }

    /// Shows the selected row, and the messages of its topics.
    fn open_row(&mut self) -> Option<Request> {
        let row = self.rows.get(self.selected)?.clone();
        self.mode = Mode::Detail { row: row.clone() };
        self.messages.clear();
        let topics = row["topics"].as_array().into_iter().flatten().chain([&row["topic"]]);
        let topics: Vec<_> = topics.filter_map(|topic| topic.as_str().map(str::to_owned)).collect();
        (!topics.is_empty()).then_some(Request::Follow(topics))
    }

    fn confirm(&mut self) {
        let Some(row) = self.row() else { return };
        let text = |key: &str| row[key].as_str().map(str::to_owned);
        let names: Vec<_> = [text("user"), text("address")].into_iter().flatten().collect();
        let client = names.join(" at ");
        if let (Some(node), Some(socket)) = (text("node"), text("socket")) {
            self.mode = Mode::Confirm { node, socket, client };
        }
    }

    fn type_filter(&mut self, key: KeyCode, before: String) -> Option<Request> {
        match key {
            KeyCode::Enter => return None,
            KeyCode::Esc => self.question.filter = before,
            KeyCode::Backspace => {
                self.question.filter.pop();
                self.mode = Mode::Filter { before };
            }
            KeyCode::Char(character) => {
                self.question.filter.push(character);
                self.mode = Mode::Filter { before };
            }
            _ => {
                self.mode = Mode::Filter { before };
                return None;
            }
        }
        self.ask()
    }

    fn neighbour(&self, distance: usize) -> View {
        let all = View::value_variants();
        let index = all.iter().position(|view| *view == self.question.view).unwrap_or_default();
        all[(index + distance) % all.len()]
    }

    fn open(&mut self, view: View) -> Option<Request> {
        if view == self.question.view {
            return None;
        }
        (self.question.view, self.question.sort, self.question.reverse) = (view, None, false);
        self.rows.clear();
        self.selected = 0;
        self.ask()
    }

    fn ask(&mut self) -> Option<Request> {
        self.is_loading = true;
        Some(Request::Ask)
    }
}

/// What distinguishes a row from the others.
fn identity(row: &Value) -> [&Value; 12] {
    ["node", "socket", "topic", "user", "number", "queue", "part", "feed", "at", "event", "detail", "address"]
        .map(|key| &row[key])
}

/// The name after the current one. The first one follows the last one.
fn next(names: &[String], current: Option<&String>) -> Option<String> {
    let index = names.iter().position(|name| Some(name) == current).map_or(0, |index| index + 1);
    names.get(index).or_else(|| names.first()).cloned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn question(view: View) -> Question {
        Question { view, sort: None, reverse: false, filter: String::new(), node: None, limit: 100 }
    }

    fn press(model: &mut Model, keys: &str) -> Vec<Option<Request>> {
        let code = |key| match key {
            '\n' => KeyCode::Enter,
            '\u{1b}' => KeyCode::Esc,
            key => KeyCode::Char(key),
        };
        keys.chars().map(|key| model.press(KeyEvent::from(code(key)))).collect()
    }

    fn sockets() -> Model {
        let rows = json!([
            {"node": "n1", "socket": "0-7", "user": "ann"},
            {"node": "n2", "socket": "1-9", "address": "10.0.0.1:5"},
        ]);
        let answer = json!({"sort": "waiting_bytes", "sort_columns": ["waiting_bytes", "joins"], "rows": rows});
        Model::new(question(View::Sockets), answer)
    }

    #[test]
    fn socket_is_disconnected_only_after_a_yes() {
        let mut model = sockets();
        assert_eq!(press(&mut model, "jxn"), [None, None, None]);
        assert_eq!(model.mode, Mode::List);
        let request = Request::Disconnect { node: "n2".to_owned(), socket: "1-9".to_owned() };
        assert_eq!(press(&mut model, "xy"), [None, Some(request)]);
        // In other lists, the key has no meaning.
        press(&mut model, "5x");
        assert_eq!(model.mode, Mode::List);
    }

    #[test]
    fn filter_is_typed_and_can_be_given_up() {
        let mut model = sockets();
        press(&mut model, "/qx\n");
        assert_eq!((model.question.filter.as_str(), &model.mode), ("qx", &Mode::List));
        press(&mut model, "/y\u{1b}");
        assert_eq!(model.question.filter, "qx");
        assert_eq!(press(&mut model, "\u{1b}"), [Some(Request::Ask)]);
        assert_eq!(model.question.filter, "");
        assert_eq!(press(&mut model, "\u{1b}"), [Some(Request::Quit)]);
    }

    #[test]
    fn late_answer_to_an_earlier_question_is_ignored() {
        let mut model = sockets();
        let earlier = model.question.clone();
        press(&mut model, "5");
        model.answered(&earlier, json!({"rows": [{"socket": "0-1"}]}));
        assert!(model.rows.is_empty() && model.is_loading);
        model.answered(&question(View::Topics), json!({"rows": [{"topic": "a"}]}));
        assert_eq!((model.rows.len(), model.is_loading), (1, false));
        // A paused list stays until another one is asked for.
        press(&mut model, "p");
        let same = model.question.clone();
        model.answered(&same, json!({"rows": []}));
        assert_eq!(model.rows.len(), 1);
        press(&mut model, "r");
        let reversed = model.question.clone();
        model.answered(&reversed, json!({"rows": []}));
        assert_eq!(model.rows.len(), 0);
    }

    #[test]
    fn socket_and_topic_show_their_messages() {
        let mut model = sockets();
        model.rows[0]["topics"] = json!(["ticker:A", "room:1"]);
        let follow = |topics: &[&str]| Some(Request::Follow(topics.iter().map(|&topic| topic.to_owned()).collect()));
        assert_eq!(press(&mut model, "\n"), [follow(&["ticker:A", "room:1"])]);
        model.passed(json!({"event": "update"}));
        assert_eq!(model.messages.len(), 1);
        // The list has another order now.
        let question = model.question.clone();
        let rows = json!([model.rows[1], {"node": "n1", "socket": "0-7", "user": "ann", "joins": 9}]);
        model.answered(&question, json!({"rows": rows}));
        assert_eq!((&model.row().unwrap()["joins"], model.selected), (&json!(9), 1));
        model.selected = 0;
        model.rows.reverse();
        // The next row has no topics.
        assert_eq!(model.press(KeyEvent::from(KeyCode::Down)), None);
        assert_eq!((model.messages.len(), &model.row().unwrap()["socket"]), (0, &json!("1-9")));
    }

    #[test]
    fn zero_opens_the_tenth_list() {
        let mut model = sockets();
        assert_eq!(press(&mut model, "0"), [Some(Request::Ask)]);
        assert_eq!(model.question.view, View::Events);
    }

    #[test]
    fn sort_and_node_go_round() {
        let mut model = sockets();
        model.nodes = vec![json!({"node": "n1"}), json!({"node": "n2"})];
        press(&mut model, "s");
        assert_eq!(model.question.sort.as_deref(), Some("joins"));
        press(&mut model, "s");
        assert_eq!(model.question.sort.as_deref(), Some("waiting_bytes"));
        let nodes: Vec<_> = (0..4)
            .map(|_| {
                press(&mut model, "n");
                model.question.node.clone()
            })
            .collect();
        assert_eq!(nodes, [Some("n1".to_owned()), Some("n2".to_owned()), None, Some("n1".to_owned())]);
    }
}
