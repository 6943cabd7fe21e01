package functions_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// queueCode defines functions that count and schedule. The evaluators can refer to all exports.
const queueCode = resttest.Evaluators + `
export const note = mutation({args: {type: 'object'}}, async (ctx, {name}) => { await ctx.collection('notes').create({name, user: ctx.user}) })
export const later = mutation({allow: 'users'}, (ctx, {name, at}) => ctx.schedule(note, {name}, {at}));`

// newQueueShop is like [resttest.NewShop], but retries calls quickly.
func newQueueShop(t *testing.T, code string, edit func(*server.Config)) *resttest.Shop {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Node.Tasks.MaxBackoff = c.Node.Tasks.Backoff
		if edit != nil {
			edit(c)
		}
	}}))
	s.Deploy(queueCode + code)
	return s
}

// newSimulatedShop is like newQueueShop, but for [apitest.Simulate].
func newSimulatedShop(t *testing.T, code string, edit func(*server.Config)) *resttest.Shop {
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: edit}))
	s.Deploy(queueCode + code)
	return s
}

func wantNotes(s *resttest.Shop, want string) {
	s.T.Helper()
	s.Returns(want, s.Eval("read", "return (await c('notes').find`select *`.all()).map(n => n.name).sort()"))
}

// shopMetric returns the sum of a metric's samples.
func shopMetric(s *resttest.Shop, name string) float64 { s.T.Helper(); return s.Metric(s.T, name) }

func TestScheduleIsTransactionalAndValidated(t *testing.T) {
	s := newQueueShop(t, "", nil)
	const schedule = "await ctx.schedule(note, {name: 'lost'}); await ctx.sendEmail({to: 'a@example.org', subject: 's', text: 't'});"
	s.Rejected("500 function_failed", s.Eval("write", schedule+"throw new Error('no')"))
	s.Rejected("400 rejected", s.Eval("write", schedule+"throw new Rejection('no')"))
	s.OK(resttest.FunctionCall(s.LeeToken, "later", `{"name": "kept"}`))
	s.WaitForQueue(0)
	wantNotes(s, `["kept"]`)
	s.Returns(`"lee"`, s.Eval("read", "return (await c('notes').get('kept')).user.username"))
	if slices.ContainsFunc(s.Emails.All(), func(e apitest.Email) bool { return e.To == "a@example.org" }) {
		t.Error("a mutation that did not commit sent an email")
	}
	const mail = "sendEmail({to: 'a@example.org', subject: 's', text: 't', "
	for code, want := range map[string]string{
		"schedule(read, {})":                          "mutation or action",
		"schedule('note', {})":                        "mutation or action",
		"schedule(note, 1)":                           "invalid arguments",
		"schedule(note, {name: 'x'.repeat(65536)})":   "65536",
		"schedule(note, {}, {at: '1'})":               `"at"`,
		"schedule(note, {}, {at: 1e18})":              "at must be",
		"schedule(note, {}, {delay: 1})":              "delay",
		mail + "to: 'a@example.org, b@example.org'})": "invalid email address",
		mail + `subject: 's\nBcc: b@example.org'})`:   "line breaks",
		mail + `replyTo: 'a@example.org\r\nX: y'})`:   "replyTo",
		mail + "cc: 'b@example.org'})":                "cc",
		mail + "text: ''})":                           "text, html or both",
		mail + "html: 'x'.repeat(65536)})":            "65536",
	} {
		s.Fails("500 function_failed", want, s.Eval("write", "await ctx."+code))
	}
	s.WaitForQueue(0)

	// An operator cannot stop the queue by canceling its task.
	for _, task := range s.OK(apitest.Call{Path: "/system/tasks", Token: s.Super}).Get("data", "tasks").([]any) {
		if task := task.(map[string]any); task["kind"] == "function-calls" {
			s.Rejected("409 conflict", apitest.Call{Method: "DELETE", Path: fmt.Sprint("/system/tasks/", task["id"]), Token: s.Super})
			return
		}
	}
	t.Error("the queue has no task")
}

func TestFailedCallsCanBeRetriedAndDeleted(t *testing.T) {
	s := newQueueShop(t, `export const broken = mutation(() => { throw new Error('boom') }), decline = mutation(() => { throw new Rejection('no') })`, nil)
	s.AsAdmin("POST", "/notes", `{"name": "taken"}`)
	s.OK(s.Eval("write", "await ctx.schedule(broken, {}); await ctx.schedule(decline, {}); await ctx.schedule(note, {name: 'taken'})"))
	failed := s.WaitForQueue(2)
	slices.SortFunc(failed, func(a, b resttest.QueuedCall) int { return strings.Compare(a.Function, b.Function) })
	if failed[0].Attempts != 12 || !strings.Contains(failed[0].LastError, "boom") || failed[1].Attempts != 12 || !strings.Contains(failed[1].LastError, "taken") {
		t.Fatalf("got %+v", failed)
	}
	waittest.Until(t, "the rejected call is logged", func() bool { return len(functionLogs(s, "decline").Each("data", "id")) > 0 })
	if got := s.OK(s.Manage("GET", "/logs?function=decline")).Each("data", "outcome"); !slices.Equal(got, []string{"rejected"}) {
		t.Errorf("runs of a call that was rejected: %v", got)
	}
	first := s.OK(s.Manage("GET", "/calls?limit=1"))
	if second := s.OK(s.Manage("GET", "/calls?limit=1&cursor="+first.Str("cursor"))); second.Get("cursor") != nil || slices.Equal(first.Each("data", "id"), second.Each("data", "id")) {
		t.Errorf("got pages %s and %s", first.Text, second.Text)
	}
	s.Rejected("400 illegal_argument", s.Manage("GET", "/calls?state=done"))
	s.Rejected("400 illegal_argument", s.Manage("GET", "/calls?cursor=x"))

	s.Deploy(queueCode + "export const broken = query(() => 1)")
	s.AsAdmin("DELETE", "/notes/taken", nil)
	for _, c := range failed {
		s.OK(s.Manage("POST", "/calls/"+c.ID+"/retry"))
	}
	if c := s.WaitForQueue(1)[0]; !strings.Contains(c.LastError, "no mutation or action named broken") {
		t.Errorf("got %+v", c)
	}
	wantNotes(s, `["taken"]`)
	s.OK(s.Manage("DELETE", "/calls/"+failed[0].ID))
	s.WaitForQueue(0)
}

func TestTriggers(t *testing.T) {
	s := newQueueShop(t, `
export const loop = after('loops', (ctx, {entity}) => ctx.collection('loops').update(entity, {n: entity.n + 1}))
export const watch = after('cubes', (ctx, {former, entity}) =>
  ctx.collection('notes').create({name: [former, entity].map(e => e ? e.truncated ?? e.type + e.n : 'none').join('-')}))`, nil)
	s.AsAdmin("POST", "/cubes", `{"name": "a", "n": 1}`)
	s.AsAdmin("PUT", "/cubes/a", `{"n": 2}`)
	s.AsAdmin("PUT", "/cubes/a", apitest.Object{"big": strings.Repeat("x", 300<<10)})
	s.AsAdmin("DELETE", "/cubes/a", nil)
	s.AsAdmin("POST", "/cubes", `{"name": "b", "n": 3}`)
	line := `{"kind":"entity","collection":"cubes","uuid":"` + entity.NewID().String() + `","created":1000,"modified":2000,"data":{"name":"c","n":4}}`
	job := fmt.Sprint("/cubes/_clear/", s.AsAdmin("POST", "/cubes/_clear", nil).Get("jobId"))
	waittest.Until(t, "the collection to be cleared", func() bool { return s.AsAdmin("GET", job, nil).Str("status") == "COMPLETE" })
	s.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps/shop/import?part=entities", Token: s.AdminToken, Type: "application/x-ndjson", Body: line})
	s.AsAdmin("GET", "/cubes/c", nil)
	s.AsAdmin("POST", "/loops", `{"name": "a", "n": 0}`)
	s.WaitForQueue(1)
	wantNotes(s, `["cube1-cube2","cube2-true","none-cube1","none-cube3","true-none"]`)
	s.Returns("8", s.Eval("read", "return (await c('loops').get('a')).n"))
}

func TestCronRunsOnceForMissedTimes(t *testing.T) {
	s := newQueueShop(t, `
export const dropCarts = mutation({ cron: '0 3 * * *' }, async ctx => {
  const carts = ctx.collection('carts'), old = await carts.find`+"`modified < ${Date.now() + 86_400_000}`"+`.take(200)
  for (const cart of old) await carts.delete(cart)
  if (old.length === 200) await ctx.schedule(dropCarts, {})
})`, nil)
	s.OK(s.Eval("write", "for (let i = 0; i < 210; i++) await c('carts').create({})"))
	// Deploy the same code again, as if that had happened three days ago.
	var op command.Deploy
	app, start := s.Application().Number, time.Now()
	err := cluster.Read(t.Context(), s.Node, app, func(v *storage.View) (err error) {
		if op.Manifest, _, err = tables.Manifest.In(app).Get(v); err == nil {
			op.Code, _, err = tables.Code.In(app).Get(v)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	op.FirstDue = make([]int64, len(op.Manifest.Functions))
	for i := range op.FirstDue {
		if op.Manifest.Functions[i].Cron != "" {
			op.FirstDue[i] = start.Add(-72 * time.Hour).UnixMilli()
		}
	}
	s.OK(s.Manage("DELETE", ""))
	if _, err := cluster.Do(t.Context(), s.Node, command.Unrestricted(), app, op); err != nil {
		t.Fatal(err)
	}
	var calls []resttest.QueuedCall
	waittest.Until(t, "only the next cron call to remain", func() bool {
		calls = s.Queued("")
		return len(calls) == 1 && calls[0].Due > time.Now().UnixMilli()
	})
	s.Returns("0", s.Eval("read", "return (await c('carts').find`select *`.all()).length"))
	const day = 86_400_000
	due := calls[0].Due
	if due%day != day/8 {
		t.Errorf("the next call is due at %v", time.UnixMilli(due).UTC())
	}
	if runs := strings.Count(s.OK(s.Manage("GET", "/logs")).Text, `"cron"`); runs > 1 && due-day < start.Add(-time.Minute).UnixMilli() {
		t.Errorf("got %d cron runs, want 1", runs)
	}
	s.OK(s.Manage("DELETE", "/calls/"+calls[0].ID))
	if calls = s.Queued(""); len(calls) != 1 || calls[0].Due < due+day {
		t.Errorf("after skipping %d: got %+v", due, calls)
	}
}

const sendReceipt = `
export const sendReceipt = after('orders', async (ctx, { former, entity }) => {
  if (!entity?.paid || former?.paid) return
  const user = await ctx.collection('users').get(entity.owner)
  if (user) await ctx.sendEmail({ to: user.email, subject: ` + "`Order ${entity.number}`" + `, text: 'We have received your payment.' })
})`

func TestEmailsAreSentUpToTheLimit(t *testing.T) {
	dir := t.TempDir()
	s := newQueueShop(t, sendReceipt, func(c *server.Config) {
		templates, _ := email.NewTemplates(nil)
		spool, err := email.NewSpool(dir, "shop@example.org", templates)
		if err != nil {
			t.Fatal(err)
		}
		c.EmailSender, c.Functions.EmailsPerHour = spool, 2
	})
	s.AsAdmin("POST", "/users", `{"username": "ana", "email": "ana@example.org"}`)
	s.AsAdmin("POST", "/orders", `{"name": "o", "owner": "ana", "number": 7}`)
	s.AsAdmin("PUT", "/orders/o", `{"paid": true}`)
	s.WaitForQueue(0)
	s.OK(s.Eval("write", "for (let i = 0; i < 3; i++) await ctx.sendEmail({to: 'b@example.org', subject: 'Hi', html: '<b>x</b>', replyTo: 'c@example.org'})"))
	waittest.Until(t, "two emails to wait", func() bool {
		calls := s.Queued("")
		return len(calls) == 2 && calls[0].Function == "_email" && calls[0].Attempts == 0 && calls[0].Due > time.Now().UnixMilli() && calls[1].Due > calls[0].Due
	})
	s.OK(resttest.FunctionCall(s.LeeToken, "later", `{"name": "not blocked"}`))
	waittest.Until(t, "the other call to run", func() bool { return len(s.Queued("")) == 2 })
	var all string
	files, _ := filepath.Glob(filepath.Join(dir, "*.eml"))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		all += string(text)
	}
	for _, want := range []string{"Subject: Order 7", "We have received your payment.", "Subject: Hi", "Reply-To: <c@example.org>", "<b>x</b>"} {
		if strings.Count(all, want) != 1 {
			t.Errorf("want %q once in %s", want, all)
		}
	}
}

// rejectingSender rejects every email, permanently if its subject is "permanent".
type rejectingSender struct{}

func (rejectingSender) Send(_ context.Context, m *email.Message) error {
	if m.Custom == nil {
		return nil
	}
	return &email.Undelivered{Failures: []email.Failure{{Recipient: m.Recipients[0], Permanent: m.Custom.Subject == "permanent", Cause: errors.New("no such user")}}}
}

func TestPermanentlyRejectedEmailIsNotRetried(t *testing.T) {
	s := newQueueShop(t, "", func(c *server.Config) { c.EmailSender = rejectingSender{} })
	s.OK(s.Eval("write", "for (const subject of ['permanent', 'temporary']) await ctx.sendEmail({to: 'b@example.org', subject, text: 'x'})"))
	calls := s.WaitForQueue(2)
	slices.SortFunc(calls, func(a, b resttest.QueuedCall) int { return a.Attempts - b.Attempts })
	if calls[0].Attempts != 1 || !strings.Contains(calls[0].LastError, "no such user") || calls[1].Attempts != 12 {
		t.Errorf("got %+v", calls)
	}
}

func TestEmailWithoutServerAppearsInFunctionLog(t *testing.T) {
	s := newQueueShop(t, "", func(c *server.Config) {
		templates, _ := email.NewTemplates(nil)
		c.EmailSender = email.NewLog(slog.New(slog.DiscardHandler), templates)
	})
	s.OK(s.Eval("write", "await ctx.sendEmail({to: 'b@example.org', subject: 'Hi', text: 'the body'})"))
	s.WaitForQueue(0)
	if log := s.OK(s.Manage("GET", "/logs?function=_email")).Text; !strings.Contains(log, "the body") || !strings.Contains(log, "b@example.org") {
		t.Errorf("got %s", log)
	}
}

func TestSelfSchedulingLoopIsThrottled(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a loop of mutations that write entities with 200 properties")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		s := newSimulatedShop(t, `
const wide = Object.fromEntries(Array.from({length: 200}, (_, i) => ['p' + i, 'a b c d e f g h']))
export const loop = mutation(async ctx => { await ctx.collection('wides').create(wide); await ctx.schedule(loop, {}) })`, nil)
		s.AuditLog.Wait(t.Context()) // Storing the audit events of the setup also counts as work.
		start, before := time.Now(), shopMetric(s, "trellis_apply_work_units_total")
		s.OK(resttest.FunctionCall(s.AdminToken, "loop", "{}"))
		waittest.Until(t, "the loop to run", func() bool { return shopMetric(s, "trellis_functions_queued_calls_total") >= testscale.Pick(60.0, 500) })
		used := time.Duration(shopMetric(s, "trellis_apply_work_units_total") - before)
		elapsed := time.Since(start)
		t.Logf("used %v in %v; throttled %v times", used, elapsed, shopMetric(s, "trellis_functions_queue_throttled_total"))
		// Only the throttle lets simulated time pass. The constant covers the burst and the last
		// call.
		if used > elapsed/4+250*time.Millisecond {
			t.Errorf("queued calls used %v of apply time in %v", used, elapsed)
		}
	})
}

func TestCallOfDeletedUserWaitsForDeletedApplication(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		s := newSimulatedShop(t, "", nil)
		s.OK(resttest.FunctionCall(s.LeeToken, "later", fmt.Sprintf(`{"name": "ran", "at": %d}`, time.Now().Add(time.Hour).UnixMilli())))
		s.AsAdmin("DELETE", "/users/lee", nil)
		id, _ := entity.ParseID(s.Queued("")[0].ID)
		app := s.Application().Number
		s.OK(apitest.Call{Method: "DELETE", Path: "/management/orgs/acme/apps/shop?confirm_application_identifier=shop", Token: s.AdminToken})
		if _, err := cluster.Do(t.Context(), s.Node, command.Unrestricted(), app, command.ChangeCall{Call: command.CallRef{ID: id}, Change: command.PostponeCall}); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			waittest.Pass(time.Second)
			if n := shopMetric(s, "trellis_functions_queued_calls_total"); n != 0 {
				t.Fatalf("%v calls ran", n)
			}
		}
		s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/" + s.Acme.AppID, Token: s.AdminToken})
		s.WaitForQueue(0)
		s.Returns(`{"username":"","uuid":"`+s.Acme.UserID+`"}`, s.Eval("read", "return (await c('notes').get('ran')).user"))
	})
}

func TestQueueIsPausedAndSurvivesRestore(t *testing.T) {
	s := newQueueShop(t, "export const gated = mutation(async ctx => { await ctx.collection('notes').create({name: 'ran'}) }); export const act = action(run);", nil)
	s.OK(s.Eval("write", "await ctx.schedule(gated, {}, {at: Date.now() + 3_600_000})"))
	waiting, app := s.Queued("")[0], s.Application().Number
	backup, err := s.Node.Backup(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "restored")
	_, err = recovery.Restore(t.Context(), recovery.Config{Storage: storage.DefaultConfig(dir), Version: "test"}, backup)
	if err = errors.Join(err, backup.Close()); err != nil {
		t.Fatal(err)
	}
	open := func(enabled bool) {
		s.Server, err = apitest.OpenWith(dir, apitest.Options{Empty: true, Direct: true, Log: io.Discard, Config: func(c *server.Config) { c.Functions.Enabled = enabled }})
		if err != nil {
			t.Fatal(err)
		}
		restored := s.Server
		apitest.Cleanup(t, func() { _ = restored.Close() })
	}
	s.World = &apitest.World{T: t}
	open(false)
	id, _ := entity.ParseID(waiting.ID)
	if _, err := cluster.Do(t.Context(), s.Node, command.Unrestricted(), app, command.ChangeCall{Call: command.CallRef{ID: id}, Change: command.PostponeCall}); err != nil {
		t.Fatal(err)
	}
	for range 20 {
		if calls := s.Queued(""); len(calls) != 1 || calls[0].Attempts != 0 {
			t.Fatalf("got %+v in a paused queue", calls)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	open(true)
	for range 20 {
		if calls := s.Queued(""); len(calls) != 1 || calls[0].Attempts != 0 {
			t.Fatalf("got %+v in a restored cluster that has not been resumed", calls)
		}
	}
	s.Returns("true", s.Eval("act", `return /paused/.test(await fetch('http://localhost:1').catch(e => e.message))`))
	if err := s.Node.Resume(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.WaitForQueue(0)
	wantNotes(s, `["ran"]`)
}

// TestTriggerLatency reports the time from a write to the start of its trigger, at 100 writes
// per second.
func TestTriggerLatency(t *testing.T) {
	s := newQueueShop(t, "export const seen = after('cubes', (ctx, {entity}) => { console.log(Date.now() - entity.modified) })", nil)
	writes, tick := testscale.Pick(20, 300), time.NewTicker(10*time.Millisecond)
	defer tick.Stop()
	for range writes {
		<-tick.C
		s.AsAdmin("POST", "/cubes", `{"n": 1}`)
	}
	s.WaitForQueue(0)
	var delays []int
	log := s.OK(s.Manage("GET", "/logs?limit=1000")).Text
	for _, m := range regexp.MustCompile(`"text"\s*:\s*"(-?\d+)`).FindAllStringSubmatch(log, -1) {
		delay, _ := strconv.Atoi(m[1])
		delays = append(delays, delay)
	}
	if slices.Sort(delays); len(delays) == 0 {
		t.Fatalf("no trigger ran: %s", log)
	}
	t.Logf("%d triggers started after a median of %d ms, p99 %d ms", len(delays), delays[len(delays)/2], delays[len(delays)*99/100])
}
