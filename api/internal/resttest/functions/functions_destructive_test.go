package functions_test

import (
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
)

const (
	needsConfirmation = "409 confirmation_required"

	trialFunction = `export const endTrial = mutation(() => {});`
	notesTrigger  = `export const log = after('notes', () => { throw new Error('stays queued') });`
	idleFunctions = `export const idle = action(() => {}), yearly = mutation({cron: '@yearly'}, () => {});`
)

// dryRunOf returns the request that tests a deployment of code, preceded by [resttest.Prelude].
func dryRunOf(s *resttest.Shop, code string) apitest.Call {
	body := apitest.Object{"functions": apitest.Object{"code": resttest.Prelude + code}}
	return apitest.Call{Method: "POST", Path: resttest.ShopManagement + "/deployments?dryRun=true", Token: s.AdminToken, Body: body}
}

// wantDestructive checks that a deployment of code needs confirmation for one reason only.
func wantDestructive(s *resttest.Shop, code, reason string) {
	s.T.Helper()
	var reasons []string
	plan := s.OK(dryRunOf(s, code))
	for _, change := range plan.Get("data", "changes").([]any) {
		if change := change.(apitest.Object); change["destructive"] == true {
			reasons = append(reasons, change["reason"].(string))
		}
	}
	if len(reasons) != 1 || !strings.Contains(reasons[0], reason) {
		s.T.Errorf("got the reasons %q, want %q", reasons, reason)
	}
	post := dryRunOf(s, code)
	post.Path = resttest.ShopManagement + "/deployments"
	s.Fails(needsConfirmation, reason, post)
	s.Fails(needsConfirmation, reason, s.Deployment(code))
}

func TestStrandingQueuedCallsNeedsConfirmation(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+trialFunction+idleFunctions)
	s.OK(s.Eval("write", "for (const n of [1, 2, 'x']) await ctx.schedule(endTrial, {n}, {at: Date.now() + 3600e3})"))
	for code, reason := range map[string]string{
		`export const expireTrial = mutation(() => {})`:                                           "endTrial is removed, so 3 of its queued calls would fail; keep the former name as a second export",
		`export const endTrial = query(() => {})`:                                                 "endTrial is no longer a mutation or an action, so 3 of",
		`export const endTrial = mutation({args: {properties: {n: {type: 'number'}}}}, () => {})`: "endTrial has another schema in args, so 1 of",
	} {
		wantDestructive(s, code, reason)
	}
	s.Fails(needsConfirmation, "endTrial is removed, so 3 of", s.Manage("DELETE", ""))

	// These changes strand no calls.
	s.Deploy(`export const endTrial = mutation({args: {required: ['n']}}, () => {})`)
	s.Deploy(`export const endTrial = action(() => {}), expireTrial = mutation(() => {})`)

	s.DeployConfirmed(idleFunctions)
	s.Deploy(trialFunction) // The calls were stranded before.
	s.OK(s.Manage("DELETE", "?allowDestructive=true"))
}

func TestStrandingQueuedTriggersNeedsConfirmation(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Node.Tasks.Backoff = time.Hour // The calls must not use up their attempts.
		c.Node.Tasks.MaxBackoff = time.Hour
	}}))
	s.Deploy(notesTrigger)
	s.AsAdmin("POST", "/notes", `[{}, {}]`)
	for _, code := range []string{
		idleFunctions,
		`export const record = after('notes', () => {})`,
		`export const log = after('others', () => {})`,
		`export const log = mutation(() => {})`,
	} {
		wantDestructive(s, code, "log is no longer the trigger of collection notes, so 2 of its queued calls would fail")
	}
	s.Fails(needsConfirmation, "so 2 of", s.Manage("DELETE", ""))
	s.Deploy(notesTrigger + idleFunctions)
}

func TestQueueThatIsTooLongToCheckNeedsConfirmation(t *testing.T) {
	if testing.Short() {
		t.Skip("queues 35 MB of calls")
	}
	s := resttest.NewShop(t, resttest.Evaluators+trialFunction+`export const unused = action(() => {})`)
	for range 36 {
		s.OK(s.Eval("write", "for (let i = 0; i < 15; i++) await ctx.schedule(endTrial, {text: 'x'.repeat(65000)}, {at: Date.now() + 3600e3})"))
	}
	wantDestructive(s, trialFunction+resttest.Evaluators, "unused is removed, so its queued calls may fail (at least 0; the queue is too long")
}

func TestMigrationsNeedConfirmation(t *testing.T) {
	const (
		rename  = `export const toText = migration({collection: 'posts', rename: {caption: 'text'}});`
		reverse = `export const toCaption = migration({collection: 'posts', rename: {text: 'caption'}});`
		lacking = "migration toText has run on collection posts, and the entities keep their new form although this code lacks it; to reverse it"
	)
	s := resttest.NewShop(t, idleFunctions)
	s.AsAdmin("POST", "/posts", `{"name":"first","caption":"hello"}`)
	wantProperty := func(name string) {
		t.Helper()
		if a := s.AsAdmin("GET", "/posts/first", nil); a.Str("entities", 0, name) != "hello" {
			t.Errorf("got %s, want the property %s", a.Text, name)
		}
	}
	wantDestructive(s, rename, "migration toText changes the stored entities of collection posts (1), and deploying earlier code does not undo that; to reverse it")
	wantProperty("caption")
	s.DeployConfirmed(rename)
	s.AwaitDeployment("active")
	wantProperty("text")

	wantDestructive(s, idleFunctions, lacking)
	s.OK(s.Manage("DELETE", ""))
	wantDestructive(s, idleFunctions, lacking)
	s.Deploy(rename + `export const onEmpty = migration({collection: 'drafts', remove: ['a']})`)

	s.DeployConfirmed(rename + reverse)
	s.AwaitDeployment("active")
	wantProperty("caption")
	s.DeployConfirmed(idleFunctions)
	s.Deploy(trialFunction) // The removal has been confirmed.
}

func TestUnconfirmedMigrationFailsIfItsCollectionGetsEntities(t *testing.T) {
	s, awaitBuilt, release := newHeldShop(t)
	s.OK(s.Deploys("", `{"cubes": {"unique": [["slug"]]}}`, `export const m = migration({collection: 'drafts', remove: ['a']})`))
	awaitBuilt()
	s.AsAdmin("POST", "/drafts", `{"a": 1}`)
	release()
	if problem, _ := s.AwaitDeployment("failed")["error"].(string); !strings.Contains(problem, "drafts is no longer empty") {
		t.Errorf("got the error %q, want one about the collection drafts", problem)
	}
}

func TestCallThatIsQueuedDuringBuildFailsDeployment(t *testing.T) {
	s := newSteppedShop(t, command.KindBuildStep, func(s *resttest.Shop, step int64) error {
		if step == 1 {
			s.OK(s.Eval("write", "await ctx.schedule(endTrial, {}, {at: Date.now() + 3600e3})"))
		}
		return nil
	})
	s.Deploy(resttest.Evaluators + trialFunction)
	s.CreateCubes(1)
	s.Fails("409 conflict", "endTrial is removed, so 1 of", s.Deploys("", uniqueCubes, resttest.Evaluators))
}
