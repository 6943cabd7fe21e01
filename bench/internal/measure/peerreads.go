package measure

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
)

const (
	recordSubscribers = 20
	recordWriteRate   = 40 // writes per second; low enough for each write to cause its own messages

	recordFunctions = `import { mutation, query } from 'trellis'
export const read = query(ctx => ctx.collection('records').take(20))
export const write = mutation(ctx => ctx.collection('visits').create({ number: 0 }))`
)

// openRecords returns one workload for each basic query plan, kind of transactional function and
// kind of stream. Their only baseline is the build that --against names.
func (b *peerBench) openRecords(ctx context.Context) (map[string]peerWorkload, error) {
	app := b.Application(0)
	if _, err := b.load(ctx, app, peerCollection{name: "records", settings: `{"fields":"all"}`, count: b.entities,
		entity: func(dst []byte, n uint64) []byte {
			return fmt.Appendf(dst, `{"number":%d,"title":"Day %d","a":%d,"b":%d}`, n, n%365, n%8, n%13)
		}}); err != nil {
		return nil, err
	}
	query := func(ql string, matches func(n int) bool) peerWorkload {
		var numbers []float64
		for n := b.entities - 1; n >= 0 && len(numbers) < issuePage; n-- {
			if matches(n) {
				numbers = append(numbers, float64(n))
			}
		}
		request := queryRequest(app.Target, "records", ql, fmt.Sprint("limit=", issuePage))
		return peerWorkload{trellis: constantRequests(request, expectedValues{"number": numbers})}
	}
	call := func(name string, want expectedValues) peerWorkload {
		return peerWorkload{trellis: constantRequests(app.Request(http.MethodPost, app.Path("_functions", name), []byte("{}")), want)}
	}
	newest := b.entities - 1
	update := app.Request(http.MethodPut, app.Path("records")+"?ql="+url.QueryEscape(fmt.Sprint("number = ", newest)), []byte(`{"seen":true}`))
	live := func(limit string) peerWorkload {
		return peerWorkload{trellis: constantRequests(update, expectedValues{"number": {float64(newest)}}), rate: recordWriteRate,
			around: func(_ context.Context, _ bool, measure func() error) error {
				var group subscriberGroup
				defer group.close()
				for i := range recordSubscribers {
					on := fmt.Sprint("records:number > ", newest-issuePage-i, limit)
					if err := group.open(app.Target, app.Path("_changes")+"?on="+url.QueryEscape(on)); err != nil {
						return err
					}
				}
				return measure()
			}}
	}
	functions := b.Functions(app.Target)
	return map[string]peerWorkload{
		"list":         query("select *", func(int) bool { return true }),
		"range":        query("number < 500 order by number desc", func(n int) bool { return n < 500 }),
		"sorted":       query("a = 1 order by number desc", func(n int) bool { return n%8 == 1 }),
		"intersection": query("a = 1 and b = 2", func(n int) bool { return n%8 == 1 && n%13 == 2 }),
		"union":        query("a = 1 or b = 2", func(n int) bool { return n%8 == 1 || n%13 == 2 }),
		"pattern":      query("title = '*99'", func(n int) bool { return n%365%100 == 99 }),
		"function":     call("read", numbersFrom(newest, 1)),
		"mutation":     call("write", expectedValues{"number": {0}}),
		"stream":       live(""),
		"window":       live(fmt.Sprint(" limit ", issuePage)),
	}, functions.Deploy(ctx, recordFunctions, b.Ready)
}
