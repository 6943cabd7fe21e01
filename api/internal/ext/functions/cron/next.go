package cron

import "time"

// horizon is the number of years to search. February 29 can take 40 years to fall on the same day
// of the week again.
const horizon = 41

// Next returns the first time of the schedule after the given time, or false if there is none.
//
// If the minute and the hour are fixed, a time that the clock skips occurs at the end of the gap,
// and a time that it repeats occurs only the first time. Other schedules follow the clock.
func (s *Schedule) Next(after time.Time) (next time.Time, found bool) {
	// A wall time is a reading of the local clock, represented in UTC. While the clock is set back,
	// a later instant can have an earlier wall time.
	after = after.UTC()
	wall := after.Add(min(s.offset(after), s.offset(after.Add(24*time.Hour)))).Truncate(time.Minute)
	consider := func(t time.Time) {
		if t.After(after) && (!found || t.Before(next)) {
			next, found = t, true
		}
	}
	for end := wall.AddDate(horizon, 0, 0); ; wall = wall.Add(time.Minute) {
		wall = s.nextWall(wall, end)
		if !wall.Before(end) {
			return next, found
		}
		// No zone changes its offset twice within two days.
		old := s.offset(wall.Add(-24 * time.Hour))
		changed := s.offset(wall.Add(24 * time.Hour))
		if found && !wall.Add(-max(old, changed)).Before(next) {
			return next, true
		}
		first := wall.Add(-old)
		second := wall.Add(-changed)
		occursBefore := s.offset(first) == old
		if occursBefore {
			consider(first)
		}
		if s.fixed && occursBefore {
			continue
		}
		for s.fixed && second.Before(first) && s.offset(second) != changed { // Find the end of the gap.
			second = second.Add(time.Minute)
		}
		if s.offset(second) == changed {
			consider(second)
		}
	}
}

func (s *Schedule) offset(t time.Time) time.Duration {
	_, seconds := t.In(s.zone).Zone()
	return time.Duration(seconds) * time.Second
}

func (s *Schedule) has(field, value int) bool { return s.values[field]&(1<<value) != 0 }

func (s *Schedule) hasDay(t time.Time) bool {
	return s.has(day, t.Day()) || (s.lastDay && t.AddDate(0, 0, 1).Day() == 1)
}

func (s *Schedule) hasWeekday(t time.Time) bool {
	weeks := s.weeks[t.Weekday()]
	inWeek := weeks&(1<<((t.Day()+6)/7)) != 0
	inLastWeek := weeks&(1<<lastWeek) != 0 && t.AddDate(0, 0, 7).Month() != t.Month()
	return s.has(weekday, int(t.Weekday())) || inWeek || inLastWeek
}

// nextWall returns the first matching wall time that is not before t, or end if there is none.
func (s *Schedule) nextWall(t, end time.Time) time.Time {
	for t.Before(end) && s.values[minute] != 0 && s.values[hour] != 0 {
		onDay := s.hasDay(t)
		onWeekday := s.hasWeekday(t)
		var unit time.Duration
		switch onDate := (onDay && onWeekday) || (s.eitherDay && (onDay || onWeekday)); {
		case !onDate || !s.has(month, int(t.Month())):
			unit = 24 * time.Hour
		case !s.has(hour, t.Hour()):
			unit = time.Hour
		case !s.has(minute, t.Minute()):
			unit = time.Minute
		default:
			return t
		}
		t = t.Truncate(unit).Add(unit)
	}
	return end
}
