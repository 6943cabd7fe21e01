package functions_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// racingShop is a shop in which a test can delay a command of a deployment.
type racingShop struct {
	*resttest.Shop
	before atomic.Pointer[func(command.Command) error]
}

// racingConfig returns a request that deploys settings whose values contain a version.
func (s *racingShop) racingConfig(version int, collections string) apitest.Call {
	body := fmt.Sprintf(`{"version": 1, "access": "owner", "collections": %s,
		"roles": {"editor": ["get:/secrets", "get:/v%[2]d"], "reader": ["get:/secrets"], "v%[2]d": ["get:/secrets"]},
		"auth": {"redirectUris": ["https://evil.example/", "https://v%[2]d.example/"], "signIn": {"anonymous": %[3]t},
			"providers": {"work": {"issuer": "https://work.example", "client_ids": "v%[2]d"}}},
		"rateLimits": {"user": 100%[2]d}, "branding": {"displayName": "v%[2]d"},
		"webhooks": {"audit": {"url": "https://1.1.1.1/v%[2]d", "collection": "orders"}}}`, collections, version, version == 2)
	return s.manage("PUT", "/config?prune=true&allowDestructive=true&allowWidening=true", body)
}

func (s *racingShop) manage(method, path string, body any) apitest.Call {
	return apitest.Call{Method: method, Path: resttest.ShopManagement + path, Token: s.AdminToken, Body: body}
}

func (s *racingShop) config() string {
	return fmt.Sprint(s.OK(s.manage("GET", "/config", nil)).Get("data"))
}

func newRacingShop(t *testing.T) *racingShop { return newRacingShopAt(t, protocol.Newest) }

func newRacingShopAt(t *testing.T, version uint32) *racingShop {
	s := new(racingShop)
	before := func(_ context.Context, cmd command.Command) error {
		if f := s.before.Load(); f != nil {
			return (*f)(cmd)
		}
		return nil
	}
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Node.MaxProtocol = version
		c.TestExtension = func(h *ext.Host) {
			h.Commands.Wrap(func(next cluster.Proposer) cluster.Proposer { return gate{next, before} })
		}
	}})
	s.Shop = &resttest.Shop{World: w, AdminToken: w.Acme.Owner, LeeToken: w.Acme.User}
	s.reset()
	s.CreateCubes(1)
	return s
}

// reset deploys version 1. Its webhook sends nothing, because no test creates an order.
func (s *racingShop) reset() {
	s.OK(s.racingConfig(1, `{"cubes": {}}`))
	s.AwaitDeployment("active")
}

// deployDuring deploys version 2, and calls change before the deployment's
// first command of a kind is proposed. It returns the response to the deployment.
func (s *racingShop) deployDuring(kind command.Kind, collections string, change func()) apitest.Result {
	var reached atomic.Bool
	open := make(chan struct{})
	release := sync.OnceFunc(func() { close(open) })
	defer release()
	s.before.Store(new(func(cmd command.Command) error {
		if cmd.Kind() != kind || reached.Swap(true) {
			return nil
		}
		<-open
		return nil
	}))
	deployed := make(chan apitest.Result, 1)
	go func() {
		a, _ := s.Try(s.racingConfig(2, collections))
		deployed <- a
	}()
	waittest.Until(s.T, "the deployment has reached the command", reached.Load)
	change()
	release()
	a := <-deployed
	waittest.Until(s.T, "the deployment has ended", func() bool { return s.LastDeployment()["state"] != "building" })
	return a
}

const uniqueCubes = `{"cubes": {"unique": [["n"]]}}`

// conflictingChanges has changes of the settings that version 2 writes, by name.
var conflictingChanges = map[string]func(*racingShop){
	"revocation":   func(s *racingShop) { s.AsAdmin("DELETE", "/roles/editor/permissions?permission=get:/secrets", nil) },
	"grant":        func(s *racingShop) { s.AsAdmin("POST", "/role/EDITOR/permissions", `{"permission": "get:/more"}`) },
	"deleted role": func(s *racingShop) { s.AsAdmin("DELETE", "/roles/editor", nil) },
	"pruned role":  func(s *racingShop) { s.AsAdmin("POST", "/roles/v1/permissions", `{"permission": "get:/more"}`) },
	"access":       func(s *racingShop) { s.OK(s.manage("PUT", "/access", `{"access": "open"}`)) },
	"redirect":     func(s *racingShop) { s.AsAdmin("PUT", "", `{"redirect_uris": ["https://v1.example/"]}`) },
	"sign-in":      func(s *racingShop) { s.AsAdmin("PUT", "", `{"sign_in_settings": {"requireMfa": true}}`) },
	"rate limit":   func(s *racingShop) { s.OK(s.manage("PUT", "/ratelimits", `{"user": 500}`)) },
	"branding":     func(s *racingShop) { s.OK(s.manage("PUT", "/branding", `{"color": "#123456"}`)) },
	"provider":     func(s *racingShop) { s.OK(s.manage("DELETE", "/sia-provider?provider_key=work", nil)) },
	"webhook": func(s *racingShop) {
		id := s.OK(s.manage("GET", "/webhooks", nil)).Str("data", 0, "uuid")
		s.OK(s.manage("PUT", "/webhooks/"+id, `{"paused": true}`))
	},
}

func TestChangeDuringBuildFailsDeployment(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	for name, change := range conflictingChanges {
		t.Log(name)
		var want string
		s.deployDuring(command.KindBuildStep, uniqueCubes, func() {
			change(s)
			want = s.config()
		})
		if d := s.AwaitDeployment("failed"); !strings.Contains(fmt.Sprint(d["error"]), "was changed during") {
			t.Errorf("got %v, want an error about the change", d)
		}
		if got := s.config(); got != want {
			t.Errorf("got the configuration %s, want %s", got, want)
		}
		s.reset()
	}
}

func TestChangeThatRacesWithDeploymentIsKept(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	for _, c := range []struct {
		kind        command.Kind
		collections string
		change      string
		kept        string
	}{
		{command.KindSubmitDeployment, uniqueCubes, "revocation", "editor:[get:/v1]"},
		{command.KindSubmitDeployment, `{"cubes": {}}`, "revocation", "editor:[get:/v1]"},
		{command.KindSubmitDeployment, `{"cubes": {}}`, "sign-in", "requireMfa:true"},
		{command.KindActivateDeployment, uniqueCubes, "revocation", "editor:[get:/v1]"},
		{command.KindActivateDeployment, uniqueCubes, "redirect", "redirectUris:[https://v1.example/]"},
		{command.KindTogether, uniqueCubes, "redirect", "redirectUris:[https://v1.example/]"},
		{command.KindSetCredential, uniqueCubes, "provider", "auth:map[redirectUris"},
		{command.KindStepTask, uniqueCubes, "webhook", "paused:true"},
	} {
		t.Log(c.change, "before the command", c.kind)
		a := s.deployDuring(c.kind, c.collections, func() { conflictingChanges[c.change](s) })
		if a.Status == 200 && s.LastDeployment()["error"] == nil {
			t.Errorf("got %s, want an error", a.Text)
		}
		if got := s.config(); !strings.Contains(got, c.kept) {
			t.Errorf("got the configuration %s, want %s", got, c.kept)
		}
		s.reset()
	}
}

func TestWebhookThatIsEditedDuringItsRemovalIsKept(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	id := s.OK(s.manage("POST", "/webhooks", `{"name": "second", "url": "https://1.1.1.1/", "collection": "orders"}`)).Str("data", "uuid")
	var edited atomic.Bool
	s.before.Store(new(func(cmd command.Command) error {
		step, _ := cmd.Op.(command.StepTask)
		removes := step.Finish || cmd.Kind() == command.KindCancelTask
		if !removes || edited.Swap(true) {
			return nil
		}
		_, err := s.Try(s.manage("PUT", "/webhooks/"+id, `{"paused": true}`))
		return err
	}))
	s.Request(s.racingConfig(1, `{"cubes": {}}`))
	if d := s.AwaitDeployment("active"); d["error"] == nil {
		t.Errorf("got %v, want an error", d)
	}
	if got := s.config(); !strings.Contains(got, "paused:true") {
		t.Errorf("got the configuration %s, want the paused webhook", got)
	}
}

func TestEditingPrunedRoleDuringBuildFailsDeployment(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	s.deployDuring(command.KindBuildStep, uniqueCubes, func() { s.AsAdmin("PUT", "/roles/v1", `{"title": "Still needed"}`) })
	s.AwaitDeployment("failed")
}

func TestClearingRolesDuringBuildFailsDeployment(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	s.deployDuring(command.KindBuildStep, uniqueCubes, func() { s.AsAdmin("POST", "/roles/_clear", nil) })
	s.AwaitDeployment("failed")
}

func TestUserCannotPreventDeploymentByChangingRoles(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	s.AsAdmin("POST", "/users/lee/permissions", `{"permission": "post,delete:/roles/**"}`)
	s.AsAdmin("POST", "/roles", `{"name": "unrelated"}`)
	a := s.deployDuring(command.KindSubmitDeployment, uniqueCubes, func() {
		s.OK(resttest.ShopRequest(s.LeeToken, "DELETE", "/roles/unrelated", nil))
	})
	if a.Status != 200 {
		t.Errorf("got %s, want the deployment to succeed", a.Text)
	}
}

// With If-Match, the deployment cannot count as a later request that replaces the revocation.
func TestAcknowledgedRevocationSurvivesAnyInterleaving(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	for round := range testscale.Pick(10, 300) {
		deploy := s.racingConfig(2, []string{uniqueCubes, `{"cubes": {}}`}[round%2])
		deploy.Header = map[string]string{"If-Match": `"` + s.OK(s.manage("GET", "/config", nil)).Str("etag") + `"`}
		var deploying sync.WaitGroup
		deploying.Go(func() { _, _ = s.Try(deploy) })
		time.Sleep(rand.N(8 * time.Millisecond))
		a := s.Request(resttest.ShopRequest(s.AdminToken, "DELETE", "/roles/editor/permissions?permission=get:/secrets", nil))
		deploying.Wait()
		waittest.Until(t, "the deployment has ended", func() bool { return s.LastDeployment()["state"] != "building" })
		isGranted := strings.Contains(s.config(), "editor:[get:/secrets")
		if a.Status == 200 && isGranted || a.Status != 200 && a.Status != 409 {
			t.Errorf("got the response %s and the configuration %s", a.Text, s.config())
		}
		s.reset()
	}
}

func TestUnrelatedChangesDuringBuildAreKept(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	s.AsAdmin("POST", "/users/lee/permissions", `{"permission": "delete:/roles/**"}`)
	s.deployDuring(command.KindBuildStep, uniqueCubes, func() {
		s.AsAdmin("DELETE", "/roles/reader/permissions?permission=get:/secrets", nil)
		s.AsAdmin("POST", "/users/lee/roles/editor", nil)
		s.OK(s.manage("POST", "/webhooks", `{"name": "second", "url": "https://1.1.1.1/", "collection": "orders"}`))
		// Neither a rejected change nor a user cancels the deployment.
		s.Request(resttest.ShopRequest(s.AdminToken, "DELETE", "/roles/editor/permissions?permission=get:/v2", nil))
		s.Fails("409 conflict", "still building", resttest.ShopRequest(s.LeeToken, "DELETE", "/roles/editor", nil))
	})
	if d := s.AwaitDeployment("active"); d["error"] != nil {
		t.Errorf("got %v, want no error", d)
	}
	mentions(s.Shop, s.OK(s.manage("GET", "/config", nil)), `"reader":[]`, `"second":`,
		`get:/v2`, `v2.example`, `"client_ids":"v2"`, `1.1/v2`, `"user":1002`)
}

func TestRepeatedStepKeepsRestoredSetting(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	var failed atomic.Bool
	s.before.Store(new(func(cmd command.Command) error {
		if cmd.Kind() != command.KindSetCredential || failed.Swap(true) {
			return nil
		}
		// The task has stored the record, and now starts again as it would on a new leader.
		if _, err := s.Try(resttest.ShopRequest(s.AdminToken, "PUT", "", `{"sign_in_settings": {"anonymous": false}}`)); err != nil {
			t.Error(err)
		}
		return fault.New(fault.NoQuorum, "injected fault")
	}))
	s.OK(s.racingConfig(2, uniqueCubes))
	s.AwaitDeployment("active")
	if got := s.config(); strings.Contains(got, "anonymous:true") || !strings.Contains(got, "client_ids:v2") {
		t.Errorf("got the configuration %s, want version 2 without anonymous sign-in", got)
	}
}

func TestUserCannotLeaveGroupThatPendingRuleNegates(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	s.AsAdmin("POST", "/groups", `{"path": "banned"}`)
	s.AsAdmin("POST", "/groups/banned/users/lee", nil)
	s.AsAdmin("POST", "/users/lee/permissions", `{"permission": "delete:/users/me/groups/*"}`)
	s.deployDuring(command.KindBuildStep, `{"cubes": {"unique": [["n"]], "rules": {"read": "${groups} != 'banned'"}}}`, func() {
		s.Fails("401 unauthorized", "only an administrator", resttest.ShopRequest(s.LeeToken, "DELETE", "/users/me/groups/banned", nil))
	})
}

func TestSaveThatChangesNoValueFailsDeployment(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	webhook := s.OK(s.manage("GET", "/webhooks", nil)).Str("data", 0, "uuid")
	for _, save := range []apitest.Call{
		resttest.ShopRequest(s.AdminToken, "PUT", "", `{"sign_in_settings": {"anonymous": false}}`),
		s.manage("PUT", "/ratelimits", `{"user": 1001}`),
		s.manage("PUT", "/branding", `{"displayName": "v1"}`),
		s.manage("POST", "/sia-provider?provider_key=work", `{"issuer": "https://work.example", "client_ids": "v1"}`),
		s.manage("PUT", "/webhooks/"+webhook, `{"url": "https://1.1.1.1/v1"}`),
		resttest.ShopRequest(s.AdminToken, "POST", "/users/lee/roles/v1", nil), // Version 2 prunes the role.
	} {
		t.Log(save.Path)
		s.deployDuring(command.KindBuildStep, uniqueCubes, func() { s.OK(save) })
		if d := s.AwaitDeployment("failed"); !strings.Contains(fmt.Sprint(d["error"]), "was changed during") {
			t.Errorf("got %v, want an error about the save", d)
		}
	}
}

func TestUnchangedSaveOnAnyNodeFailsDeployment(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	t.Parallel()
	var held atomic.Bool
	holdBuild := func(_ context.Context, cmd command.Command) error {
		if cmd.Kind() == command.KindBuildStep && held.Load() {
			return fault.New(fault.NoQuorum, "injected fault")
		}
		return nil
	}
	nodes := apitest.StartCluster(t, func(c *server.Config) {
		c.Node.Replication = 1
		c.TestExtension = func(h *ext.Host) {
			h.Commands.Wrap(func(next cluster.Proposer) cluster.Proposer { return gate{next, holdBuild} })
		}
	})
	org, err := nodes.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	const app = "/management/orgs/org1/apps/sandbox"
	const config = `{"config": {"version": 1, "access": "open", "collections": ` + uniqueCubes + `,
		"rateLimits": {"user": 1000}, "branding": {"displayName": "New"}}}`
	w := &resttest.TransferEnv{Server: org, T: t}
	for range 2 { // A request does not wait for a build of more than 1,000 entities.
		w.Must("POST", org.App+"/cubes", org.Admin, "[{}"+strings.Repeat(",{}", 500)+"]")
	}
	for i, s := range nodes.Servers {
		node := &resttest.TransferEnv{Server: s, T: t}
		for path, body := range map[string]string{"/ratelimits": `{"user": 0}`, "/branding": `{}`} {
			held.Store(true)
			w.Must("POST", app+"/deployments?allowDestructive=true", org.Admin, config)
			node.Must("PUT", app+path, org.Admin, body)
			held.Store(false)
			var last map[string]any
			waittest.Until(t, "the build has ended", func() bool {
				last = w.Must("GET", app+"/deployments", org.Admin, "").Fields["data"].([]any)[0].(map[string]any)
				return last["state"] != "building"
			})
			if last["state"] != "failed" || !strings.Contains(fmt.Sprint(last["error"]), "was changed during") {
				t.Fatalf("node %d: got %v, want an error about %s", i, last, path)
			}
		}
	}
}

func TestUnchangedSaveAfterActivationIsKept(t *testing.T) {
	t.Parallel()
	s := newRacingShop(t)
	webhook := s.OK(s.manage("GET", "/webhooks", nil)).Str("data", 0, "uuid")
	for kept, save := range map[string]apitest.Call{
		"user:1001":     s.manage("PUT", "/ratelimits", `{"user": 1001}`),
		"client_ids:v1": s.manage("POST", "/sia-provider?provider_key=work", `{"issuer": "https://work.example", "client_ids": "v1"}`),
		"1.1.1.1/v1":    s.manage("PUT", "/webhooks/"+webhook, `{"url": "https://1.1.1.1/v1"}`),
	} {
		// The task has passed its last check when it proposes the activation.
		s.deployDuring(command.KindActivateDeployment, uniqueCubes, func() { s.OK(save) })
		d := s.AwaitDeployment("active")
		if !strings.Contains(fmt.Sprint(d["error"]), "was changed during") || !strings.Contains(s.config(), kept) {
			t.Errorf("got %v and the configuration %s, want an error and %s", d, s.config(), kept)
		}
		s.reset()
	}
}
