use std::time::Duration;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn topic(number: usize) -> Topic {
    Topic::new(&format!("book:{number}")).unwrap()
}

fn join(views: &mut FollowedViews, number: usize, now: Instant) -> Result<(), TooManyViews> {
    views.join(&topic(number), ViewName::parse(&topic(number)).unwrap(), now).map(drop)
}

#[test]
fn late_owner_delays_only_its_own_views() {
    let mut views = FollowedViews::default();
    let start = Instant::now();
    (0..2).for_each(|number| join(&mut views, number, start).unwrap());
    let [late, prompt] = <[_; 2]>::try_from(views.ask_added(start)).unwrap();
    assert!(views.answer(&prompt, BookAnswer::NoBook, start).is_some());

    let now = start + SECOND;
    let [again] = <[_; 1]>::try_from(views.ask_all(now)).unwrap();
    assert_eq!(again.topic, prompt.topic);
    assert!(views.answer(&again, BookAnswer::NoBook, now).is_none(), "nothing has changed");
    let [stale] = <[_; 1]>::try_from(views.expire(now)).unwrap();
    assert_eq!(stale.topic, late.topic);
    let too_late = views.answer(&late, BookAnswer::NoBook, now).unwrap();
    assert_eq!(too_late.payload.bytes(), stale.payload.bytes());
}

#[test]
fn view_that_is_joined_again_ignores_earlier_answers_and_has_later_stamps() {
    let mut views = FollowedViews::default();
    let now = Instant::now();
    join(&mut views, 0, now).unwrap();
    let earlier = views.ask_added(now).remove(0);
    let first = views.expire(now + SECOND).remove(0);
    views.leave(&topic(0));
    join(&mut views, 0, now).unwrap();
    assert!(views.answer(&earlier, BookAnswer::NoBook, now).is_none());
    assert!(views.expire(now + SECOND)[0].stamp > first.stamp);
}

#[test]
fn full_board_refuses_only_new_views() {
    let mut views = FollowedViews::default();
    let now = Instant::now();
    (0..VIEWS_MAX).for_each(|number| join(&mut views, number, now).unwrap());
    assert_eq!(join(&mut views, 0, now), Ok(()));
    views.leave(&topic(0));
    assert_eq!(join(&mut views, VIEWS_MAX, now), Err(TooManyViews));
    views.leave(&topic(0));
    assert_eq!(join(&mut views, VIEWS_MAX, now), Ok(()));
}
