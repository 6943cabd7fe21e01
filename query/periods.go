package query

import (
	"math"
	"time"

	"github.com/trellisdb/trellis/internal/isotime"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// periods finds the hours, days, weeks, months or years that contain times.
type periods struct {
	kind ql.Func
	zone *time.Location
	memo *periodMemo // may be nil
}

const secondsPerDay = 24 * 60 * 60

// periodMemo holds recent results, because consulting a time zone is slow.
type periodMemo struct {
	spans [256]zoneSpan // by Unix time, in steps of 48 days
	days  [2048]dayStart
}

// zoneSpan is an interval of Unix times in which a zone has one offset.
type zoneSpan struct{ from, until, offset int64 }

// dayStart is the start of the period that contains a local day.
type dayStart struct {
	day, start int64
	isSet      bool
}

// localTime returns the number of seconds that a clock in the zone shows since 1970.
func (m *periodMemo) localTime(t time.Time) int64 {
	unix := t.Unix()
	span := &m.spans[uint8(unix>>22)] // #nosec G115 -- any index will do
	if unix < span.from || unix >= span.until {
		from, until := t.ZoneBounds()
		_, offset := t.Zone()
		*span = zoneSpan{math.MinInt64, math.MaxInt64, int64(offset)}
		if !from.IsZero() {
			span.from = from.Unix()
		}
		if !until.IsZero() {
			span.until = until.Unix()
		}
	}
	return unix + span.offset
}

// start returns the start of the period that contains a time, in Unix milliseconds. The value is a
// number of milliseconds, or a string that [isotime.Parse] accepts.
func (p *periods) start(value *entity.Value) (int64, bool) {
	const maxMillis = 8.64e15 // The range is that of a JavaScript Date.
	var t time.Time
	var ok bool
	if value.Class == entity.NumberClass {
		t, ok = time.UnixMilli(int64(math.Floor(value.Number.Float))), math.Abs(value.Number.Float) <= maxMillis
	} else {
		t, ok = isotime.Parse(value.String, p.zone)
	}
	if !ok {
		return 0, false
	}
	t = t.In(p.zone)
	if p.memo == nil || p.kind == ql.Hour {
		return p.startOf(t), true
	}
	local := p.memo.localTime(t)
	day := local/secondsPerDay - int64(bit(local%secondsPerDay < 0))
	known := &p.memo.days[day&int64(len(p.memo.days)-1)]
	if !known.isSet || known.day != day {
		*known = dayStart{day, p.startOf(t), true}
	}
	return known.start, true
}

// startOf implements [periods.start] for a time in p.zone.
func (p *periods) startOf(t time.Time) int64 {
	if p.kind == ql.Hour {
		return (t.Unix() - int64(60*t.Minute()+t.Second())) * 1000
	}
	year, month, day := t.Date()
	switch p.kind {
	case ql.Week:
		day -= (int(t.Weekday()) + 6) % 7
	case ql.Month:
		day = 1
	case ql.Year:
		month, day = time.January, 1
	}
	return isotime.InZone(time.Date(year, month, day, 0, 0, 0, 0, time.UTC), p.zone).UnixMilli()
}
