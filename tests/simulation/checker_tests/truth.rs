use solder_base::types::{KeyRev, Revision};
use test_support::checkers::truth::*;

fn put(main: i64, sub: u32, value: &str) -> Event {
    Event { at: KeyRev::new(main, sub), key: b"k".into(), value: Some(value.into()) }
}

#[test]
fn members_may_report_the_same_events_in_any_pieces() {
    let mut truth = Truth::default();
    truth.learn(&[put(2, 0, "a"), put(3, 0, "b"), put(3, 1, "c")]).unwrap();
    truth.learn(&[put(3, 0, "b"), put(3, 1, "c"), put(4, 0, "d")]).unwrap();
    truth.learn(&[]).unwrap();
    assert_eq!(truth.last(), Revision(4));
    assert_eq!(truth.events().len(), 4);
    assert_eq!(truth.between(Revision(3), Revision(3)), [put(3, 0, "b"), put(3, 1, "c")]);
    assert_eq!(truth.between(Revision(5), Revision(3)), []);
}

#[test]
fn contradicting_histories_are_refused() {
    let mut truth = Truth::default();
    truth.learn(&[put(2, 0, "a"), put(3, 0, "b"), put(3, 1, "c")]).unwrap();
    assert!(truth.learn(&[put(2, 0, "other")]).unwrap_err().contains("disagree on revision 2"));
    assert!(
        truth.learn(&[put(3, 0, "b")]).unwrap_err().contains("disagree on revision 3"),
        "half of it"
    );
    assert!(truth.learn(&[put(5, 0, "e")]).unwrap_err().contains("3 is followed by revision 5"));
    assert!(truth.learn(&[put(4, 1, "d")]).unwrap_err().contains("not numbered from 0"));
    assert!(Truth::default().learn(&[put(1, 0, "a")]).is_err(), "nothing happens in revision 1");
}
