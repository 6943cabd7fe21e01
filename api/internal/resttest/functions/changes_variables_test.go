package functions_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

const examRule = `"rules":{"read":"school = ${user.school} and starts <= ${now} and not starts < ${now - 10000}"}`

// simulateSchool runs a test on a fake clock. Students can read an exam of their school during the
// ten seconds after its start. Ana attends the school "north".
func simulateSchool(t *testing.T, test func(a *resttest.ModeledApp, ana resttest.Member)) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		a := resttest.NewModeledApp(resttest.StartWith(t, apitest.Options{Simulated: true}), "school", "")
		a.OK("PUT", "/users/_settings", `{"readOnly":["School"],"hidden":["level"]}`)
		a.OK("PUT", "/exams/_settings", `{`+examRule+`}`)
		ana := a.SignUp("ana")
		a.OK("PUT", "/users/ana", `{"School":"North"}`)
		test(a, ana)
	})
}

func examIn(school string, d time.Duration) string {
	return fmt.Sprintf(`{"school":%q,"starts":%d}`, school, time.Now().Add(d).UnixMilli())
}

// createdAt returns an entity with an explicit creation time. The default comes from the process's
// UUID generator, which does not go back to a fake time.
func createdAt(at time.Time) string { return fmt.Sprintf(`{"n":0,"created":%d}`, at.UnixMilli()) }

func wantBody(r *apitest.Rest, resp apitest.Response, status int, text string) {
	r.Helper()
	if resp.Status != status || !strings.Contains(resp.Body, text) {
		r.Errorf("got %d %s, want %d with %q", resp.Status, resp.Body, status, text)
	}
}

func TestVariablesApplyToReadsAndWrites(t *testing.T) {
	simulateSchool(t, func(a *resttest.ModeledApp, ana resttest.Member) {
		ids := map[string]string{}
		for name, body := range map[string]string{"a": examIn("north", 0), "b": examIn("north", 0), "c": examIn("north", 3*time.Second), "d": examIn("south", 0)} {
			ids[name] = apitest.UUIDOf(a.T, a.OK("PUT", "/exams/"+name, body))
		}
		wantBody(a.Rest, ana.Request("GET", "/exams/"+ids["c"], ""), 404, "")
		wantBody(a.Rest, a.Request("POST", "/exams/_rules/try", `{"as":"ana","entity":"`+ids["a"]+`"}`), 200, `"allowed":true`)
		list := "/exams?ql=order+by+name"
		cursor := ana.OK("GET", list+"&limit=1", "").Cursor()
		waittest.Pass(4 * time.Second)
		ana.OK("GET", "/exams/"+ids["c"], "")
		if rest := ana.OK("GET", list+"&cursor="+cursor, ""); len(rest.Entities()) != 2 {
			a.Errorf("got %s, want b and c", apitest.Names(rest))
		}

		a.OK("PUT", "/notes/_settings", `{"rules":{"read":"true","create":"not ${user.level} < 2","update":"created > ${now - 5000}"}}`)
		for level, status := range map[string]int{`null`: 401, `1`: 401, `[2]`: 401, `{"a":2}`: 401, `2`: 200} {
			a.OK("PUT", "/users/ana", `{"level":`+level+`}`)
			wantBody(a.Rest, ana.Request("POST", "/notes", `{"n":0}`), status, "")
		}
		note := "/notes/" + entity.NewID().String()
		a.OK("PUT", note, createdAt(time.Now()))
		ana.OK("PUT", note, `{"n":1}`)
		waittest.Pass(6 * time.Second)
		ana.Fails("PUT", note, `{"n":2}`, 401, "unauthorized")
	})
}

func TestVariablesNeedProtectedProperties(t *testing.T) {
	simulateSchool(t, func(a *resttest.ModeledApp, ana resttest.Member) {
		resp := a.OK("PUT", "/users/_settings", `{"immutable":["plan"],"readOnly":["School","picture"]}`)
		if strings.Contains(resp.Body, "a rule depends") {
			a.Errorf("unexpected warning: %s", resp.Body)
		}
		for rule, want := range map[string]string{
			"${user.plan} = 1":    "must not be writable",
			"a = ${user.picture}": "built-in",
		} {
			wantBody(a.Rest, a.Request("PUT", "/notes/_settings", `{"rules":{"read":"`+rule+`"}}`), 400, want)
		}
		ana.Fails("PUT", "/users/me", `{"SCHOOL":"south"}`, 401, "unauthorized")
		a.As("").Fails("POST", "/users", `{"username":"bo","password":"s3same-pw","sChool":"north"}`, 401, "unauthorized")
		wantBody(a.Rest, a.Request("PUT", "/users/_settings", `{"readOnly":[],"writable":["School"]}`), 400, "read rule of collection exams invalid")
		a.OK("PUT", "/users/_settings", `{"readOnly":[],"hidden":["School"]}`)
		a.OK("PUT", "/exams/_settings", `{"rules":{"read":"false"}}`)
		a.OK("PUT", "/users/_settings", `{"hidden":[]}`)
	})
}

func TestVariablesInDeployments(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	deploy := func(readOnly, code string) apitest.Call {
		return s.Deploys("allowDestructive=true", `{"exams":{`+examRule+`},"users":{"readOnly":[`+readOnly+`]}}`, code)
	}
	wantReason := func(c apitest.Call, want bool) {
		t.Helper()
		if got := s.OK(c).Text; strings.Contains(got, "review the stored entities") != want {
			t.Errorf("got %s, want a reason: %t", got, want)
		}
	}
	preview := deploy(`"school"`, "")
	preview.Path += "&dryRun=true"
	wantReason(preview, true)
	s.AsAdmin("PUT", "/users/lee", `{"School":"north"}`)
	wantReason(deploy(`"school"`, ""), true)
	wantReason(deploy(`"school"`, ""), false)
	s.Rejected("400 illegal_argument", deploy("", ""))
	const rename = `export const m = migration({collection: 'users', rename: {school: 'campus'}})`
	if got := s.Rejected("409 conflict", deploy(`"school","campus"`, rename)).Text; !strings.Contains(got, "read rule of collection exams") {
		t.Errorf("got %s, want the name of the rule", got)
	}
}

func TestVariablesFailClosedAfterAnImport(t *testing.T) {
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/users/_settings", w.Admin, `{"readOnly":["school"]}`)
	w.Must("PUT", "/acme/shop/exams/_settings", w.Admin, `{"rules":{"read":"school = ${user.school}"}}`)
	w.Must("POST", "/acme/shop/users", w.Admin, `{"username":"ana","school":"north"}`)
	lines := w.Export("shop", w.Admin, "")
	lines = lines[:strings.LastIndexByte(strings.TrimSpace(lines), '\n')+1]
	for protected, want := range map[string]string{"school": "north", "other": `"query":"false"`} {
		w.NewApp(protected)
		totals := w.Load(protected, w.Admin, strings.Replace(lines, `"readOnly":["school"]`, `"readOnly":["`+protected+`"]`, 1), "")
		got := w.Must("POST", "/acme/"+protected+"/exams/_rules/try", w.Admin, `{"as":"ana"}`).Body
		if totals.Failed > 0 || !strings.Contains(got, want) {
			t.Errorf("%s: %v: got %s, want %s", protected, totals, got, want)
		}
	}
}

// startsSchema lets the rules of other collections compare the start of an exam with ${now}.
const startsSchema = `{"schema":{"properties":{"starts":{"type":["integer","string"],"format":"date-time"}}}}`

func TestVariablesKeepStreamsEqualToLists(t *testing.T) {
	simulateSchool(t, func(a *resttest.ModeledApp, ana resttest.Member) {
		const reference = `"references":{"exam":{"collection":"exams","onDelete":"cascade"}}`
		a.OK("PUT", "/exams/_settings", startsSchema)
		a.OK("PUT", "/questions/_settings", `{`+reference+`,"rules":{"read":"exam.school = ${user.school} and exam.starts <= ${now}"}}`)
		a.OK("PUT", "/hints/_settings", `{`+reference+`,"rules":{"read":"true"}}`)
		a.OK("PUT", "/news/_settings", `{"rules":{"read":"created > ${now - 4000}"}}`)
		a.OK("PUT", "/drafts/_settings", `{"fields":["name"],"rules":{"read":"starts > ${now}"}}`)
		a.OK("PUT", "/maps/_settings", `{"rules":{"read":"${user.school} = 'north'"}}`)
		a.OK("POST", "/maps", `{"n":0}`)
		queries := []string{
			"exams:", "exams:order by name limit 2", "exams:select count(*)", "questions:", "questions:select count(*)",
			"hints:exam.school = 'north'", "hints:limit 9|exam", "news:", "drafts:", "maps:",
		}
		sets := [][]string{queries, queries, queries[:3], queries[:3], queries[1:3], queries[1:3]}
		for i := range queries {
			sets = append(sets, queries[i:i+1])
		}
		var clients []*resttest.Subscriber
		for i, on := range sets {
			clients = append(clients, &resttest.Subscriber{Client: ana.Rest, Strict: i > 0})
			connectSubscriber(clients[i], on...)
		}
		polls := map[*resttest.LiveClient]string{
			resttest.Follow(ana.Rest, "exams", ""): "exams", resttest.Follow(ana.Rest, "exams", "limit 9"): "exams", resttest.Follow(ana.Rest, "questions", ""): "questions",
		}
		ids := []entity.ID{entity.NewID(), entity.NewID(), entity.NewID(), entity.NewID()}
		random, schools := rand.New(rand.NewPCG(1, 2)), []string{"north", "north", "north", "south"}
		for range testscale.Pick(40, 400) {
			// A step takes four seconds, and no verdict changes in its last second.
			away, end := random.IntN(len(clients)), time.Now().Add(4*time.Second)
			clients[away].Stop()
			for range random.IntN(3) {
				n, school := random.IntN(len(ids)), schools[random.IntN(len(schools))]
				starts := end.Add(time.Duration(4000*random.IntN(4)-7500) * time.Millisecond)
				value := []any{starts.UnixMilli(), starts.UTC().Format(`"2006-01-02T15:04:05.000Z"`)}[random.IntN(2)]
				switch random.IntN(8) {
				case 0:
					a.OK("PUT", "/users/ana", `{"School":"`+school+`"}`)
				case 1:
					a.Request("DELETE", fmt.Sprint("/exams/", ids[n]), "")
					ids[n] = entity.NewID()
				default:
					a.OK("PUT", fmt.Sprint("/exams/", ids[n]), fmt.Sprintf(`{"name":"e%d","school":%q,"starts":%v}`, n, school, value))
					a.OK("PUT", fmt.Sprint("/news/", entity.NewID()), createdAt(starts))
					for _, collection := range []string{"questions", "hints", "drafts"} {
						a.OK("PUT", fmt.Sprintf("/%s/e%d", collection, n), fmt.Sprintf(`{"exam":"%s","starts":%v}`, ids[n], value))
					}
				}
			}
			waittest.Pass(time.Until(end))
			connectSubscriber(clients[away], sets[away]...)
			for _, s := range clients {
				awaitResults(s)
			}
			for poll, collection := range polls {
				poll.CatchUp()
				if want := listResult(ana.Rest, collection, ""); !maps.Equal(poll.Rows, want) {
					a.Fatalf("%s: got %v, want %v", poll.Path, poll.Rows, want)
				}
			}
		}
	})
}

func TestVariablesNeedAnIndexInLiveQueries(t *testing.T) {
	simulateSchool(t, func(a *resttest.ModeledApp, ana resttest.Member) {
		a.OK("PUT", "/exams/_settings", startsSchema)
		a.OK("PUT", "/questions/_settings", `{"references":{"exam":{"collection":"exams"}},"rules":{"read":"exam.starts <= ${now}"}}`)
		a.OK("PUT", "/exams/_settings", `{"fields":"none"}`)
		for _, path := range []string{"/exams", "/questions"} {
			ana.OK("GET", path, "")
			wantBody(a.Rest, ana.Request("GET", path+"/_changes", ""), 400, "needs an index")
			wantBody(a.Rest, a.Request("GET", path+"/_changes", ""), 200, "") // No rule applies to an administrator.
		}
		a.OK("PUT", "/exams/_settings", `{"fields":["title"]}`)
		wantBody(a.Rest, ana.Request("GET", "/exams/_changes", ""), 200, "")
		wantBody(a.Rest, ana.Request("GET", "/questions/_changes", ""), 200, "")
	})
}

func TestVariablesHideEntitiesWrittenWithAPastTime(t *testing.T) {
	simulateSchool(t, func(a *resttest.ModeledApp, ana resttest.Member) {
		a.OK("PUT", "/drafts/_settings", `{"rules":{"read":"starts > ${now}"}}`)
		visible := apitest.UUIDOf(a.T, a.OK("POST", "/drafts", examIn("north", 2*time.Second)))
		poll := resttest.Follow(ana.Rest, "drafts", "")
		poll.CatchUp()
		waittest.Pass(4 * time.Second)
		a.OK("POST", "/drafts", examIn("north", -time.Second))
		a.OK("PUT", "/drafts/twice", examIn("north", -time.Second))
		for _, name := range []string{"twice", visible} {
			a.OK("PUT", "/drafts/"+name, `{"n":1}`)
		}
		if m := poll.Poll(0); len(m.Changes) != 1 || m.Changes[0].Out != visible {
			a.Errorf("got %+v, want only the removal of %s", m, visible)
		}
	})
}

func TestVariablesLetIdleStreamsShareClockScans(t *testing.T) {
	simulateSchool(t, func(a *resttest.ModeledApp, ana resttest.Member) {
		a.OK("POST", "/exams", "["+examIn("south", 5*time.Second)+","+examIn("north", 30*time.Second)+"]")
		var clients []*resttest.Subscriber
		for i := range 8 {
			clients = append(clients, &resttest.Subscriber{Client: ana.Rest})
			connectSubscriber(clients[i], fmt.Sprint("exams:starts > ", i))
		}
		waittest.Pass(2500 * time.Millisecond)
		const scans, wakeups = "trellis_changes_clock_scans_total", "trellis_changes_wakeups_total"
		scanned, woken := a.Metric(a.T, scans), a.Metric(a.T, wakeups)
		waittest.Pass(20 * time.Second)
		scanned, woken = a.Metric(a.T, scans)-scanned, a.Metric(a.T, wakeups)-woken
		if scanned == 0 || scanned > 2*21 || woken > 0 {
			a.Errorf("got %v scans and %v wakeups, want one scan per second for each of the rule's two times", scanned, woken)
		}
		poll := resttest.Follow(ana.Rest, "exams", "")
		poll.CatchUp()
		for _, want := range []int{1, 0} {
			poll.Poll(20)
			if len(poll.Rows) != want || poll.Resets != 1 {
				a.Errorf("long poll: got %v after %d resets, want %d exams", poll.Rows, poll.Resets, want)
			}
			for _, s := range clients {
				awaitResults(s)
			}
		}
		wantResets(clients[0], 1)
		a.OK("POST", "/exams", repeatedJSON(300, examIn("north", time.Second)))
		waittest.Pass(3 * time.Second)
		awaitResults(clients[0])
		wantResets(clients[0], 2)
	})
}

func wantResets(s *resttest.Subscriber, want int) {
	s.Client.Helper()
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for on, r := range s.Results {
		if r.Resets != want {
			s.Client.Errorf("%s was reset %d times, want %d", on, r.Resets, want)
		}
	}
}

func TestOnlyReferencedTargetsResetAStream(t *testing.T) {
	simulateSchool(t, func(a *resttest.ModeledApp, ana resttest.Member) {
		const rules = `"rules":{"read":"owner not in (select blocked from blocks where blocker = ${user})","create":"true"}`
		a.OK("PUT", "/blocks/_settings", `{"unique":[["blocker","blocked"]]}`)
		a.OK("PUT", "/posts/_settings", `{"references":{"owner":{"collection":"users","onDelete":"cascade"}},`+rules+`}`)
		a.OK("PUT", "/notes/_settings", `{"stamp":{"owner":"${user}"},`+rules+`}`)
		s := &resttest.Subscriber{Client: ana.Rest, Strict: true}
		connectSubscriber(s, "posts:", "notes:", "posts:select count(*)")
		polls := map[string]*resttest.LiveClient{"posts": resttest.Follow(ana.Rest, "posts", ""), "notes": resttest.Follow(ana.Rest, "notes", "")}
		check := func(rows int) {
			a.Helper()
			waittest.Pass(5 * time.Second)
			awaitResults(s)
			for collection, poll := range polls {
				poll.CatchUp()
				want := listResult(ana.Rest, collection, "")
				if !maps.Equal(poll.Rows, want) || collection == "notes" && len(poll.Rows) != rows {
					a.Errorf("%s: got %v; the list has %v", collection, poll.Rows, want)
				}
			}
		}
		check(0)
		bo := a.SignUp("bo")
		bo.OK("POST", "/posts", `{"owner":"`+bo.ID+`"}`)
		bo.OK("POST", "/notes", `{"n":0}`)
		a.OK("DELETE", "/users/"+a.SignUp("cy").ID, "")
		check(1)
		wantResets(s, 1)
		if polls["posts"].Resets != 1 {
			a.Errorf("a sign-up has reset a poll")
		}
		a.OK("DELETE", "/users/bo", "")
		check(0)
		a.OK("PUT", "/users/"+bo.ID, `{"username":"bo"}`)
		check(1)
	})
}
