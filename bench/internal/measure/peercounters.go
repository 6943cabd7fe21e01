package measure

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"
)

const (
	eventDays    = 100 // number of days over which the events are spread evenly
	countedDays  = 30  // number of days in one read
	firstDay     = 20_000
	millisPerDay = 24 * 60 * 60 * 1000

	eventScript = `create table events (` + sqlEntity + `, counter text, at bigint, value bigint);
		copy events from stdin (format csv);
		alter table events add primary key (uuid);
		create index on events (counter, at) include (value)`
)

// openCounters returns an administrator's reads of daily totals, and writes of events.
func (b *peerBench) openCounters(ctx context.Context) (map[string]peerWorkload, error) {
	app := b.Application(0)
	count := b.entities / 10
	event := func(n int) (at, value int) { return firstDay*millisPerDay + n*eventDays*millisPerDay/count, 1 + n%7 }
	_, err := b.load(ctx, app, peerCollection{name: "events", count: count, tables: []peerTable{{name: "events", script: eventScript}},
		entity: func(dst []byte, n uint64) []byte {
			at, value := event(int(n))
			return fmt.Appendf(dst, `{"timestamp":%d,"counters":{"clicks":%d}}`, at, value)
		},
		row: func(dst []byte, n int) []byte {
			at, value := event(n)
			return fmt.Appendf(dst, "clicks,%d,%d", at, value)
		}})
	totals := make([]float64, eventDays)
	for n := range count {
		at, value := event(n)
		totals[at/millisPerDay-firstDay] += float64(value)
	}
	read := func(rng *rand.Rand) pairedRequest {
		day := rng.IntN(eventDays - countedDays)
		start := (firstDay + day) * millisPerDay
		from, to := fmt.Sprint(start), fmt.Sprint(start+countedDays*millisPerDay-1)
		return pairedRequest{app.Request(http.MethodGet, app.Path("counters")+"?counter=clicks&resolution=day&start_time="+from+"&end_time="+to, nil),
			sqlRequest(nil, from, to), expectedValues{"value": totals[day : day+countedDays]}}
	}
	add := func(rng *rand.Rand) pairedRequest {
		now, value := time.Now().UnixMilli(), 1+rng.IntN(7)
		return pairedRequest{app.Request(http.MethodPost, app.Path("events"), fmt.Appendf(nil, `{"timestamp":%d,"counters":{"visits":%d}}`, now, value)),
			sqlRequest(nil, fmt.Sprint(now), fmt.Sprint(value)), expectedValues{"visits": {float64(value)}}}
	}
	return map[string]peerWorkload{
		"counter-read": pairedWorkload(sqlList(fmt.Sprint("select at / ", millisPerDay, " as day, sum(value) as value from events "+
			"where counter = 'clicks' and at between $1 and $2 group by day order by day")), read),
		"counter-add": pairedWorkload("with e as (insert into events (counter, at, value) values ('visits', $1, $2) returning uuid, created, at, value as visits) "+
			"select row_to_json(e) from e", add),
	}, err
}
