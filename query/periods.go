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
	if p.kind == ql.Hour {
		return (t.Unix() - int64(60*t.Minute()+t.Second())) * 1000, true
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
	return isotime.InZone(time.Date(year, month, day, 0, 0, 0, 0, time.UTC), p.zone).UnixMilli(), true
}
