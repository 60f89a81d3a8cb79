//! Parses policy tests: which machine requests which key, and the expected result.
//!
//! Fields may have the names that clouds and users commonly use (`ami` for `image`). A value that no machine can have
//! is reported with its line, because testing it would prove nothing. Every case and every fact in a file is tested,
//! refused or reported as skipped, because a file with a lost case passes.

use std::path::{Path, PathBuf};

use keymesh_advisor::policy::review::{attestable, completed, other_facts};
use keymesh_mesh::evidence::forms::{instance_of_link, parts, provider_of, region_of};
use keymesh_mesh::policy::facts::further_of;
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::evidence::{KIND_NAMES, kind_named};
use keymesh_wire::hash;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::spelling::nearest;
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::{Millis, WallTime};

use super::record_file::{Field, Record, RecordFile};
use crate::error::AdminError;

/// Accepted names for the list of cases in a file.
const LISTS: &[&str] = &["case", "cases", "test", "tests"];
/// Accepted names for the table of policies to test, by scope.
const DRAFTS: &[&str] = &["policy", "policies", "drafts"];

/// The fields of a case with their aliases, in lower case without punctuation.
const FIELDS: &[(&str, &[&str])] = &[
    ("name", &["case", "title", "description", "test", "comment"]),
    ("key", &["keypath", "path", "resource", "volume"]),
    ("expect", &["expected", "expectation", "want", "wanted", "result", "outcome", "decision", "answer"]),
    ("instance", &["instanceid", "machine", "machineid", "vm", "principal"]),
    ("zone", &["availabilityzone", "az"]),
    ("region", &[]),
    ("image", &["imageid", "ami", "amiid"]),
    ("launched_by", &["launchedby", "launcher"]),
    ("account", &["accountid"]),
    ("pending", &["pendingtime", "launchedat", "launchtime", "created"]),
    ("age", &["launchedago"]),
    ("attested_by", &["evidence"]),
    ("measured", &["pcr", "pcrs", "measurement"]),
    ("spiffe_id", &["spiffe"]),
    ("class", &["custody", "custodyclass"]),
    ("approvals", &["approved", "approval"]),
    ("receipt", &["receipts"]),
    ("owns", &["isowner"]),
    ("client", &["clientname"]),
    // Ignored by the test.
    ("note", &["notes", "remark", "remarks"]),
];

const PERMIT: &[&str] =
    &["permit", "permits", "permitted", "allow", "allows", "allowed", "release", "released", "yes", "true"];
const REFUSE: &[&str] = &[
    "refuse",
    "refuses",
    "refused",
    "deny",
    "denies",
    "denied",
    "forbid",
    "forbidden",
    "reject",
    "rejected",
    "no",
    "false",
];

/// The content of a test file.
#[derive(Debug)]
pub(crate) struct Cases {
    /// The file, for errors that are detected later.
    pub sheet: RecordFile,
    pub cases: Vec<Case>,
    /// The lines of cases that a table has as comments.
    pub skipped: Vec<usize>,
    /// Policies to test instead of those in force: scope, file and line.
    pub drafts: Vec<(String, PathBuf, usize)>,
}

/// One test case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Case {
    pub line: usize,
    pub name: Option<String>,
    pub key: String,
    /// The expected result: true if the key should be released.
    pub permit: bool,
    /// The custody class of the key's keyring.
    pub class: Option<String>,
    /// The facts of the instance.
    pub given: Vec<(&'static str, String)>,
}

impl Cases {
    /// Reads a test file.
    ///
    /// # Errors
    /// With the line of the problem, and what to write instead.
    pub fn read(path: &Path) -> Result<Self, AdminError> {
        let sheet = RecordFile::read(path, LISTS)?;
        let beside = path.parent().unwrap_or(Path::new(""));
        let mut drafts = Vec::new();
        for Field { line, group, name, value } in &sheet.settings {
            let is_drafts = |word: &str| DRAFTS.contains(&plain(word).as_str());
            match group {
                Some(group) if is_drafts(group) => drafts.push((name.clone(), beside.join(value), *line)),
                _ => {
                    let near = nearest(&plain(group.as_ref().unwrap_or(name)), LISTS.iter().chain(DRAFTS).copied());
                    let near = near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
                    let word = group.as_ref().unwrap_or(name);
                    let what = format!("`{word}` is unknown; a file has `[[case]]` and `[policies]`{near}");
                    return Err(sheet.wrong(*line, what));
                }
            }
        }
        let (mut cases, mut skipped) = (Vec::new(), Vec::new());
        for record in &sheet.records {
            if sheet.is_table && record.fields.iter().any(encloses_case) {
                let what = "a quoted cell continues over another case; close or remove its quotation mark";
                return Err(sheet.wrong(record.line, what));
            }
            if record.is_comment && !resembles_case(record) {
                continue;
            }
            if record.is_comment && !starts_with_name(record) {
                skipped.push(record.line);
            } else {
                cases.push(case(&sheet, record)?);
            }
        }
        if cases.is_empty() {
            let example = "key = \"payments/volumes/web-1\", zone = \"aws/eu-west-1a\", expect = \"permit\"";
            return Err(sheet.wrong(1, format!("there are no cases; write `[[case]]` with {example}")));
        }
        Ok(Self { sheet, cases, skipped, drafts })
    }
}

impl Case {
    /// Returns the instance in the case.
    pub fn instance(&self) -> Option<&str> {
        self.given("instance")
    }

    fn given(&self, fact: &str) -> Option<&str> {
        self.given.iter().find(|(known, _)| *known == fact).map(|(_, value)| value.as_str())
    }

    /// Returns the instance's facts, and the names of those that the case omits. `enrolled` contains the facts of the
    /// instance in the case, if it has enrolled.
    pub fn facts(&self, enrolled: Option<&InstanceFacts>, now: WallTime) -> (InstanceFacts, Vec<&'static str>) {
        let base = || InstanceFacts { pending: now, ..other_facts() };
        let mut facts = enrolled.cloned().unwrap_or_else(base);
        let mut open = vec!["zone", "region", "image", "launched_by", "account", "instance", "pending"];
        open.extend(["attested_by", "measured", "spiffe_id"]);
        if enrolled.is_some() {
            open.clear();
        }
        let mut take = |fact: &str| {
            let value = self.given(fact)?;
            open.retain(|known| *known != fact);
            Some(value.to_owned())
        };
        if let Some(region) = take("region") {
            facts.zone = format!("aws/{region}z");
            facts.region = region;
        }
        if let Some(zone) = take("zone") {
            facts.region = region_of(&zone);
            facts.zone = zone;
            place(&mut facts);
        }
        if let Some(account) = take("account") {
            facts.instance = format!("{}:{account}:i-0", facts.provider);
            facts.account = account;
        }
        if let Some(instance) = take("instance") {
            match parts(&instance) {
                Some((provider, account, _)) => {
                    facts.provider = provider.to_owned();
                    facts.account = account.to_owned();
                    facts.instance.clone_from(&instance);
                }
                None if instance.contains(':') => facts.instance = instance,
                None => facts.instance = format!("aws:{}:{instance}", facts.account),
            }
        }
        let shown = ["attested_by", "measured", "spiffe_id"].map(&mut take);
        if shown.iter().any(Option::is_some) {
            let [kinds, measured, spiffe_id] = shown;
            let several = |text: Option<String>| -> Vec<String> {
                text.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned).collect()
            };
            let mut further = further_of(&facts);
            if kinds.is_some() {
                further.attested_by = several(kinds).iter().filter_map(|kind| kind_named(kind)).collect();
            }
            further.measured.extend(several(measured));
            further.spiffe_id = spiffe_id.or(further.spiffe_id);
            facts.further = Some(further);
        }
        facts.image = take("image").unwrap_or(facts.image);
        facts.launched_by = take("launched_by").unwrap_or(facts.launched_by);
        facts.pending = take("pending").and_then(|at| moment(&at).ok()).unwrap_or(facts.pending);
        if let Some(age) = take("age").and_then(|age| age.parse::<Millis>().ok()) {
            facts.pending = WallTime(now.0.saturating_sub(age.0));
            open.retain(|known| *known != "pending");
        }
        if self.given("zone").is_some() {
            open.retain(|fact| *fact != "region");
        }
        if self.instance().is_some_and(|instance| instance.contains(':')) {
            open.retain(|fact| *fact != "account");
        }
        (facts, open)
    }
}

/// Sets the provider according to the zone.
fn place(facts: &mut InstanceFacts) {
    let Some(provider) = provider_of(&facts.zone).filter(|provider| provider.name != facts.provider) else { return };
    facts.provider = provider.name.to_owned();
}

/// Returns true if a row that starts with `#` has a result or the path of a key, and is therefore not a remark.
fn resembles_case(row: &Record) -> bool {
    let is_path = |cell: &str| cell.contains('/') && !cell.contains(' ');
    row.fields.len() > 1 && row.fields.iter().any(|field| is_result(&field.value) || is_path(&field.value))
}

/// Returns true if the `#` at the start of a row belongs to a name such as `#1432`, which spreadsheets do not quote.
fn starts_with_name(row: &Record) -> bool {
    row.fields.first().is_some_and(|first| {
        let is_attached = first.value.trim_start_matches('#').starts_with(|next: char| !next.is_whitespace());
        is_attached && matches!(field_name(&first.name), Ok("name" | "note"))
    })
}

/// Returns true if a cell contains another row with a key and a result, as after a stray quotation mark.
fn encloses_case(cell: &Field) -> bool {
    cell.value.lines().skip(1).any(|line| {
        let words: Vec<&str> = line
            .split([',', ';', '\t'])
            .map(trim_copied)
            .filter(|cell| !cell.is_empty() && !cell.contains(' '))
            .collect();
        words.len() > 1 && words.into_iter().any(is_result)
    })
}

fn is_result(text: &str) -> bool {
    let word = plain(text);
    PERMIT.contains(&word.as_str()) || REFUSE.contains(&word.as_str())
}

fn case(sheet: &RecordFile, record: &Record) -> Result<Case, AdminError> {
    let mut known: Vec<(&'static str, &Field, String)> = Vec::new();
    // A column of comments serves as the name if there is no other.
    let is_name = |field: &&Field| plain(&field.name) == "name";
    let has_name = record.fields.iter().any(|field| is_name(&field));
    for field in &record.fields {
        let name = field_name(&field.name).map_err(|what| sheet.wrong(field.line, what))?;
        let is_known = known.iter().any(|(other, ..)| *other == name);
        if name == "note" || name == "name" && !is_name(&field) && (has_name || is_known) {
            continue;
        }
        if is_known {
            return Err(sheet.wrong(field.line, format!("`{}` repeats the field `{name}`", field.name)));
        }
        let value = value(name, &field.value).map_err(|what| sheet.wrong(field.line, what))?;
        known.push((name, field, value));
    }
    let mut take = |name: &str| {
        let place = known.iter().position(|(known, ..)| *known == name)?;
        Some(known.swap_remove(place).2)
    };
    let missing = |what: &str| sheet.wrong(record.line, what);
    let key = take("key").ok_or_else(|| missing("the case has no `key`, such as payments/volumes/web-1"))?;
    let expect = take("expect").ok_or_else(|| missing("the case has no `expect`; write permit or refuse"))?;
    let (name, class) = (take("name"), take("class"));
    let given: Vec<(&'static str, String)> = known.into_iter().map(|(name, _, value)| (name, value)).collect();
    let case = Case { line: record.line, name, key, permit: expect == "permit", class, given };
    if let (Some(zone), Some(region)) = (case.given("zone"), case.given("region"))
        && region_of(zone) != region
    {
        return Err(missing(&format!("zone {zone} is not in region {region}; omit `region`")));
    }
    if let (Some(account), Some((_, other, _))) = (case.given("account"), case.instance().and_then(parts))
        && account != other
    {
        return Err(missing(&format!("the instance is in account {other}, not in {account}; omit `account`")));
    }
    if case.given("owns") == Some("true") && case.given("client").is_some() {
        return Err(missing("a client of a gateway owns no key; omit `owns` or `client`"));
    }
    if case.given("pending").is_some() && case.given("age").is_some() {
        return Err(missing("`pending` and `age` both say when the machine was launched; omit one"));
    }
    Ok(case)
}

/// Returns the field that a name refers to.
fn field_name(written: &str) -> Result<&'static str, String> {
    let word = plain(written);
    let fits = |(name, others): &&(&'static str, &[&str])| plain(name) == word || others.contains(&word.as_str());
    if let Some((name, _)) = FIELDS.iter().find(fits) {
        return Ok(name);
    }
    let all = FIELDS.iter().map(|(name, _)| *name);
    let near = nearest(written, all.clone()).map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
    Err(format!("`{written}` is not a field of a case{near}; the fields are {}", all.collect::<Vec<_>>().join(", ")))
}

/// Converts a value to the form that policies read.
fn value(field: &str, written: &str) -> Result<String, String> {
    let text = trim_copied(written).to_owned();
    let wrong = |form: &str| Err(format!("{field} `{text}`: {form}"));
    match field {
        _ if text.is_empty() => Err(format!("`{field}` is empty; omit it, or give it a value")),
        "expect" if PERMIT.contains(&plain(&text).as_str()) => Ok("permit".to_owned()),
        "expect" if REFUSE.contains(&plain(&text).as_str()) => Ok("refuse".to_owned()),
        "expect" => wrong("write permit or refuse"),
        "name" | "key" => Ok(text),
        "launched_by" | "spiffe_id" => Ok(text),
        "measured" => measured(&text),
        "attested_by" => {
            let kinds: Vec<&str> = text.split([',', ' ']).filter(|kind| !kind.is_empty()).collect();
            match kinds.iter().find(|kind| kind_named(kind).is_none()) {
                None => Ok(kinds.join(" ")),
                Some(_) => wrong(&format!("kinds of evidence are {KIND_NAMES}")),
            }
        }
        "age" => match text.parse::<Millis>() {
            Ok(_) => Ok(text),
            Err(_) => wrong("write how long ago the machine was launched, as in 2h or 3d"),
        },
        "account" => account(&text),
        "pending" => moment(&text).map(|_| text.clone()).map_err(|error| format!("{field}: {error}")),
        "instance" if text.to_lowercase().starts_with("i-") => Ok(text.to_lowercase()),
        "instance" => {
            let text = text.to_lowercase();
            let text = instance_of_link(&text).unwrap_or(text);
            attestable(field, &text).map(|()| text.clone()).map_err(|form| format!("{field} `{text}`: {form}"))
        }
        "approvals" => match text.parse::<u32>() {
            Ok(number) => Ok(number.to_string()),
            Err(_) => wrong("write the number of approvals, as in 2"),
        },
        "receipt" | "owns" => match plain(&text).as_str() {
            "true" | "yes" => Ok("true".to_owned()),
            "false" | "no" => Ok("false".to_owned()),
            _ => wrong("write true or false"),
        },
        _ => match completed(field, &text) {
            Some(value) => Ok(value),
            None => wrong(attestable(field, &text).err().unwrap_or("this is not possible")),
        },
    }
}

/// Parses an account in the form that evidence uses. A number that is too short may have lost leading zeros in a
/// spreadsheet or a digit in copying, and only the author of the file knows which.
fn account(text: &str) -> Result<String, String> {
    let digits = text.replace('-', "");
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_rounded =
        |(number, power): (&str, &str)| is_number(&number.replace(['.', ','], "")) && power.starts_with('+');
    if text.to_uppercase().split_once('E').is_some_and(is_rounded) {
        return Err(format!(
            "account `{text}`: a spreadsheet has rounded this number; make the column text and enter the account again"
        ));
    }
    match digits.len() {
        // The AWS console formats accounts as 1234-5678-9012.
        12 if is_number(&digits) => Ok(digits),
        length @ ..12 if is_number(&digits) => Err(format!(
            "account `{text}`: it has {length} digits, and an AWS account has 12. If a spreadsheet dropped leading \
             zeros, write \"{digits:0>12}\" and make the column text"
        )),
        _ => match completed("account", text) {
            Some(account) => Ok(account),
            None => Err(format!("account `{text}`: {}", attestable("account", text).err().unwrap_or_default())),
        },
    }
}

/// Converts registers to the form in evidence: lower case, without colons between the digits.
fn measured(text: &str) -> Result<String, String> {
    let register = |word: &str| {
        let (register, value) = word.split_once([':', '=']).unwrap_or((word, ""));
        let value = hash::read_prefix(value).map_err(|error| format!("measured: {error}"))?;
        let word = format!("{}:{value}", register.to_lowercase());
        attestable("measured", &word).map(|()| word.clone()).map_err(|form| format!("measured `{word}`: {form}"))
    };
    let words: Result<Vec<String>, String> =
        text.split([' ', ',']).filter(|word| !word.is_empty()).map(register).collect();
    Ok(words?.join(" "))
}

/// Parses a time, or milliseconds as in policies.
fn moment(text: &str) -> Result<WallTime, String> {
    match text.parse::<TimeInput>().map_err(|error| error.to_string())? {
        TimeInput::At(moment) => Ok(moment),
        TimeInput::Away(_) => text.parse().map(WallTime).map_err(|_| {
            format!("`{text}` is a duration; write it as `age`, or a time in UTC such as 2026-05-01T00:00:00Z")
        }),
    }
}

/// Converts a name to lower case without punctuation, for comparison.
fn plain(name: &str) -> String {
    name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn read(content: &str) -> Result<Cases, String> {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("cases.toml");
        fs::write(&path, content).expect("written");
        Cases::read(&path).map_err(|error| error.to_string())
    }

    #[test]
    fn fields_and_values_have_common_aliases() {
        let usual = "[[case]]\nkey = \"a/b/c\"\nexpect = \"permit\"\nzone = \"aws/eu-west-1a\"\nimage = \"ami-1\"\nlaunched_by = \
                     \"deploy\"\naccount = \"012345678901\"\n";
        let other = "[[tests]]\nKeyPath = \"a/b/c\"\nExpected = \"Allowed\"\n\"Availability Zone\" = \"eu-west-1a\"\nAMI = \
                     \"ami-1\"\nlauncher = \"deploy\"\naccount-id = \"0123-4567-8901\"\nComment = \"a note\"\n";
        let [usual, other] =
            [usual, other].map(|text| read(text).unwrap_or_else(|error| panic!("{error}")).cases.remove(0));
        let sorted = |case: &Case| {
            let mut given = case.given.clone();
            given.sort_unstable();
            given
        };
        assert_eq!(sorted(&usual), sorted(&other));
        assert_eq!((usual.key, usual.permit), (other.key, other.permit));
    }

    #[test]
    fn errors_name_the_line_and_the_correction() {
        let case = |lines: &str| read(&format!("[[case]]\nkey = \"a/b/c\"\n{lines}\n")).expect_err(lines);
        for (lines, expected) in [
            ("expect = \"maybe\"", "line 3: expect `maybe`: write permit or refuse"),
            ("zoen = \"aws/eu-west-1a\"", "line 3: `zoen` is not a field of a case; did you mean `zone`?"),
            ("zone = \"ovh/x\"", "line 3: zone `ovh/x`: the provider must be aws, gcp or azure"),
            ("zone = \"aws/eu-west-1a\"", "line 1: the case has no `expect`"),
            ("expect = true\nregion = \"us-east-1\"\nzone = \"eu-west-1a\"", "is not in region us-east-1"),
            ("expect = true\nage = \"2h\"\npending = \"2026-05-01\"", "line 1: `pending` and `age`"),
            (
                "expect = true\naccount = \"210987654321\"\ninstance = \"aws:123456789012:i-0abc0abc\"",
                "line 1: the instance is in account 123456789012",
            ),
            ("expect = true\nresult = false", "line 4: `result` repeats the field `expect`"),
            ("expect = true\npending = \"soon\"", "line 4: pending: `soon` is not a time: write a day such as"),
            ("expect = true\npending = \"7d\"", "line 4: pending: `7d` is a duration; write it as `age`"),
            ("expect = true\npending = \"1/2/2027\"", "write 2027-02-01 or 2027-01-02"),
            ("expect = true\naccount = 12345678901", "line 4: account `12345678901`: it has 11 digits"),
            ("expect = true\naccount = \"1.23457E+11\"", "line 4: account `1.23457E+11`: a spreadsheet has rounded"),
            ("expect = true\nmeasured = \"secure boot\"", "line 4: measured: "),
            ("expect = true\nreceipt = \"maybe\"", "line 4: receipt `maybe`: write true or false"),
            ("expect = true\n[polices]\na = \"b\"", "line 5: `polices` is unknown"),
        ] {
            let error = case(lines);
            assert!(error.contains(expected), "{error}");
        }
        assert!(read("").expect_err("empty").contains("`[[case]]`"));
    }

    #[test]
    fn values_are_accepted_in_the_formats_of_consoles_and_programs() {
        let given = |line: &str| {
            let text = format!("[[case]]\nkey = \"a/b/c\"\nexpect = true\n{line}\n");
            let case = read(&text).unwrap_or_else(|error| panic!("{error}")).cases.remove(0);
            let (field, _) = line.split_once(" =").unwrap_or_default();
            case.given(field).unwrap_or_default().to_owned()
        };
        let arn = "instance = \"arn:aws:ec2:eu-west-1:123456789012:instance/i-0abc0abc0abc0abc0\"";
        assert_eq!(given(arn), "aws:123456789012:i-0abc0abc0abc0abc0");
        assert_eq!(given("zone = \"us-gov-west-1a\"\nregion = \"us-gov-west-1\""), "aws/us-gov-west-1a");
        assert_eq!(given("zone = \"us-central1-ai1a\""), "gcp/us-central1-ai1a");
        assert_eq!(given("measured = \"PCR7:5F:3C, pcr4=ab\""), "pcr7:5f3c pcr4:ab");
        assert_eq!(given("account = \"my-project\""), "my-project");
        assert_eq!((given("approvals = 2"), given("receipt = true")), ("2".to_owned(), "true".to_owned()));
        let case = |line: &str| read(&format!("[[case]]\nkey = \"a/b/c\"\nexpect = true\n{line}\n")).expect(line);
        let cases = case("pending = \"2026-05-01T02:00:00+02:00\"");
        assert_eq!(cases.cases[0].facts(None, WallTime(7)).0.pending, WallTime(1_777_593_600_000));
        assert_eq!(case("comment = \"why\"").cases[0].name.as_deref(), Some("why"));
        assert_eq!(case("comment = \"why\"\nname = \"web\"").cases[0].name.as_deref(), Some("web"));
    }

    #[test]
    fn facts_that_follow_from_others_are_not_missing() {
        let text = "[[case]]\nkey = \"a/b/c\"\nexpect = true\nzone = \"us-west-2-lax-1a\"\ninstance = \"aws:123456789012:i-0abc0abc\"\n";
        let case = read(text).expect("cases").cases.remove(0);
        let (facts, open) = case.facts(None, WallTime(7));
        assert_eq!((facts.region.as_str(), facts.account.as_str()), ("us-west-2", "123456789012"));
        assert_eq!(
            (facts.pending, open),
            (WallTime(7), vec!["image", "launched_by", "pending", "attested_by", "measured", "spiffe_id"])
        );
        assert!(case.facts(Some(&facts), WallTime(7)).1.is_empty(), "an enrolled instance leaves nothing open");
    }

    #[test]
    fn policy_paths_are_relative_to_the_test_file() {
        let text = "[policies]\npayments = \"p.cedar\"\n[[case]]\nkey = \"a/b/c\"\nexpect = true\n";
        let cases = read(text).expect("cases");
        let (scope, file, line) = &cases.drafts[0];
        assert_eq!((scope.as_str(), *line), ("payments", 2));
        assert!(file.ends_with("p.cedar") && file != Path::new("p.cedar"));
    }

    /// Returns the lines of the cases, and those of the skipped ones.
    fn lines(content: &str) -> (Vec<usize>, Vec<usize>) {
        let read = read(content).unwrap_or_else(|error| panic!("{error}"));
        (read.cases.iter().map(|case| case.line).collect(), read.skipped)
    }

    #[test]
    fn a_row_with_a_number_sign_is_tested_or_reported() {
        for name in ["#1432 others", "\"#1432, others\"", "  #1432"] {
            let row = format!("{name},a/b/c,refuse\n");
            assert_eq!(lines(&format!("name,key,expect\nweb,a/b/c,permit\n{row}")), (vec![2, 3], vec![]), "{name}");
            assert_eq!(lines(&format!("{row}name,key,expect\nweb,a/b/c,permit\n")), (vec![1, 3], vec![]), "{name}");
        }
        assert_eq!(lines("name,key,expect\n# old,a/b/c,refuse\nweb,a/b/c,permit\n"), (vec![3], vec![2]));
        assert_eq!(lines("key,expect\n#a/b/c,refuse\n\na/b/c,permit\n"), (vec![4], vec![2]));
        assert_eq!(lines("name,key,expect\n#web\n# one, two, three, four\nweb,a/b/c,permit\n"), (vec![4], vec![]));
        let error = read("name,key,expect\nweb,a/b/c,permit\n#1432,a/b/c,refuze\n").expect_err("mistyped");
        assert!(error.contains("line 3: expect `refuze`"), "{error}");
    }

    #[test]
    fn a_quotation_mark_hides_no_case() {
        for rows in [
            "a/b/c,permit,\"open\na/b/d,refuse,\n",
            "a/b/c,permit,\"\na/b/d,refuse,\"\n",
            "# old,\"open\na/b/d,refuse,\n",
        ] {
            let error = read(&format!("key,expect,note\n{rows}")).expect_err(rows);
            assert!(error.contains("line 2: a quoted cell"), "{error}");
        }
        let note = "key,expect,note\na/b/c,permit,\"one line\nno, two lines\"\na/b/d,refuse,\n";
        assert_eq!(lines(note), (vec![2, 4], vec![]));
    }

    #[test]
    fn a_repeated_name_in_json_hides_nothing() {
        let case = "\"key\": \"a/b/c\", \"expect\": true";
        assert_eq!(lines(&format!("{{\"cases\": [{{{case}}}],\n\"cases\": [{{{case}}}]}}")), (vec![1, 2], vec![]));
        let error = read(&format!("[{{{case},\n{case}}}]")).expect_err("two cases in one object");
        assert!(error.contains("line 2: `key` repeats"), "{error}");
    }
}
