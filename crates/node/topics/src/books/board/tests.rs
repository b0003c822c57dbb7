use std::time::Duration;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn topic(number: usize) -> Topic {
    Topic::new(&format!("book:{number}")).unwrap()
}

fn join(board: &mut Board, number: usize, now: Instant) -> Result<(), TooManyViews> {
    board.join(&topic(number), ViewName::parse(&topic(number)).unwrap(), now).map(drop)
}

#[test]
fn late_owner_delays_only_its_own_views() {
    let mut board = Board::default();
    let start = Instant::now();
    (0..2).for_each(|number| join(&mut board, number, start).unwrap());
    let [late, prompt] = <[_; 2]>::try_from(board.ask_added(start)).unwrap();
    assert!(board.answer(&prompt, BookAnswer::NoBook, start).is_some());

    let now = start + SECOND;
    let [again] = <[_; 1]>::try_from(board.ask_all(now)).unwrap();
    assert_eq!(again.topic, prompt.topic);
    assert!(board.answer(&again, BookAnswer::NoBook, now).is_none(), "nothing has changed");
    let [stale] = <[_; 1]>::try_from(board.expire(now)).unwrap();
    assert_eq!(stale.topic, late.topic);
    let too_late = board.answer(&late, BookAnswer::NoBook, now).unwrap();
    assert_eq!(too_late.payload.bytes(), stale.payload.bytes());
}

#[test]
fn view_that_is_joined_again_ignores_earlier_answers_and_has_later_stamps() {
    let mut board = Board::default();
    let now = Instant::now();
    join(&mut board, 0, now).unwrap();
    let earlier = board.ask_added(now).remove(0);
    let first = board.expire(now + SECOND).remove(0);
    board.leave(&topic(0));
    join(&mut board, 0, now).unwrap();
    assert!(board.answer(&earlier, BookAnswer::NoBook, now).is_none());
    assert!(board.expire(now + SECOND)[0].stamp > first.stamp);
}

#[test]
fn full_board_refuses_only_new_views() {
    let mut board = Board::default();
    let now = Instant::now();
    (0..VIEWS_MAX).for_each(|number| join(&mut board, number, now).unwrap());
    assert_eq!(join(&mut board, 0, now), Ok(()));
    board.leave(&topic(0));
    assert_eq!(join(&mut board, VIEWS_MAX, now), Err(TooManyViews));
    board.leave(&topic(0));
    assert_eq!(join(&mut board, VIEWS_MAX, now), Ok(()));
}
