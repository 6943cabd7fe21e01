package query

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMemoDoesNotChangePeriods(t *testing.T) {
	m := newGenerator(1232)
	for _, name := range []string{"UTC", "America/St_Johns", "America/Sao_Paulo", "Pacific/Apia", "Africa/Monrovia"} {
		zone, ok := mustParse(t, "select day(at, '"+name+"'), count(*) group by day").Aggregate.Outputs[0].Location()
		if !ok {
			t.Fatalf("unknown zone %s", name)
		}
		for _, kind := range []ql.Func{ql.Day, ql.Week, ql.Month} {
			plain, remembering := periods{kind: kind, zone: zone}, periods{kind: kind, zone: zone, memo: new(periodMemo)}
			for range 3000 {
				at := time.Unix(m.Int64N(6e9)-2e9, 0).In(zone)
				if _, change := at.ZoneBounds(); !change.IsZero() {
					at = change.Add(time.Duration(m.IntN(241)-120) * time.Minute / pick[time.Duration](m, 1, 60))
				}
				value := entity.Value{Class: entity.NumberClass, Number: entity.Int(at.UnixMilli())}
				got, _ := remembering.start(&value)
				if want, _ := plain.start(&value); got != want {
					t.Fatalf("period %v of %v: got %d, want %d", kind, at, got, want)
				}
			}
		}
	}
}
