package functions_test

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/query/ql"
)

func cronJob(schedule string) string {
	return `export const remind = mutation({ cron: '` + schedule + `' }, () => {})`
}

func TestCronJobIsQueuedForLocalTime(t *testing.T) {
	s := resttest.NewShop(t, cronJob("CRON_TZ=America/New_York 0 9 * * *"))
	zone, _ := (&ql.Output{Zone: "America/New_York"}).Location()
	if calls := s.Queued(""); len(calls) != 1 || time.UnixMilli(calls[0].Due).In(zone).Format(time.TimeOnly) != "09:00:00" {
		t.Errorf("got the calls %+v, want one at 09:00 in New York", calls)
	}
	s.Fails(resttest.IllegalArgument, "never occurs", s.Deployment(cronJob("0 0 30 2 *")))
	s.Fails(resttest.IllegalArgument, "start it with CRON_TZ=UTC", s.Deployment(cronJob("0 0 */2 * mon")))
}
