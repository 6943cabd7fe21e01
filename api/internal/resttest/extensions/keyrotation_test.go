package extensions_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const (
	oldClusterSecret = "the old secret, with at least 32 characters"
	newClusterSecret = "the new secret, with at least 32 characters"
	superuserBasic   = apitest.SuperuserName + ":" + apitest.SuperuserPassword
)

// unavailableMailbox keeps emails in the queue. Like an SMTP server, it quotes the recipient.
type unavailableMailbox struct{}

func (unavailableMailbox) Send(_ context.Context, m *email.Message) error {
	return errors.New("mailbox unavailable: " + fmt.Sprint(m.Recipients))
}

// withSecrets configures the keys that result from an operator's settings.
func withSecrets(t *testing.T, secret, secondary string) func(*server.Config) {
	parsed, err := server.ParseSettings(map[string]any{"cluster-secret": secret, "cluster-secret-secondary": secondary})
	if err != nil {
		t.Fatal(err)
	}
	r, err := parsed.Resolve(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return func(c *server.Config) {
		c.Node.Secret, c.Node.SecondarySecret, c.Directory.Keys = r.Node.Secret, r.Node.SecondarySecret, r.Directory.Keys
		c.Node.Partitions, c.EmailSender, c.Webhooks.AllowPrivate = 1, unavailableMailbox{}, true
	}
}

func clusterStatus(w *apitest.World) apitest.Result {
	return w.OK(apitest.Call{Path: "/system/cluster", Basic: superuserBasic})
}

// waitForStatus waits until the response of GET /system/cluster contains text.
func waitForStatus(w *apitest.World, text string) {
	w.T.Helper()
	for start := time.Now(); !strings.Contains(clusterStatus(w).Text, text); time.Sleep(2 * time.Second) {
		if time.Since(start) > 3*time.Minute {
			w.T.Fatalf("status does not contain %s: %s", text, clusterStatus(w).Text)
		}
	}
}

// TestClusterSecretIsRotatedUnderLoad uses four nodes, so that one of them must forward requests.
func TestClusterSecretIsRotatedUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("restarts four nodes repeatedly under load")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		c := apitest.StartSimulatedCluster(t, 4, withSecrets(t, oldClusterSecret, ""))
		w := c.Nodes[0]
		acme := w.NewOrg("acme")
		w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/items", Body: `{"name":"a"}`})
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox/items/a", Type: "application/octet-stream", Body: "content"})
		signURL := func() apitest.Call {
			return apitest.Call{Path: "/acme/sandbox" + w.OK(apitest.Call{Path: "/acme/sandbox/items/_fileurls?entity=a"}).Str("files", 0, "path")}
		}
		oldURL := signURL()

		// A client holds its node's slot during its requests, and so does a restart. This models a
		// load balancer that drains a node.
		var slots []chan struct{}
		var clients sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		stop := func() { cancel(); clients.Wait() }
		defer stop()
		for i, n := range c.Nodes {
			slot := make(chan struct{}, 1)
			slots = append(slots, slot)
			clients.Go(func() {
				rounds := 0
				for ; ctx.Err() == nil && !t.Failed(); time.Sleep(500 * time.Millisecond) {
					slot <- struct{}{}
					rounds++
					for _, body := range []any{apitest.Object{"round": rounds}, nil} {
						call := apitest.Call{Path: fmt.Sprint("/acme/shop/items/n", i), Basic: acme.App, Body: body}
						if body != nil {
							call.Method = "PUT"
						}
						if a, err := n.Try(call); err != nil || a.Get("entities", 0, "round") != float64(rounds) {
							t.Errorf("node %d, round %d: %v, %d %s", i+1, rounds, err, a.Status, a.Text)
						}
					}
					<-slot
				}
				t.Logf("node %d served %d requests", i+1, 2*rounds)
			})
		}
		restartAll := func(secret, secondary string) {
			for i, n := range c.Nodes {
				n.Drain()
				time.Sleep(5 * time.Second) // the default shutdown delay
				slots[i] <- struct{}{}
				err := errors.Join(n.Close(), c.Start(i, withSecrets(t, secret, secondary)))
				if <-slots[i]; err != nil {
					t.Fatal(err)
				}
				waittest.Until(t, "the node has caught up", func() bool { return n.Node.Healthy(ctx) == nil })
				waitForStatus(n, `"missing":[]`)
				if secondary != "" {
					n.OK(oldURL)
				}
				if secondary == oldClusterSecret && i < len(c.Nodes)-1 {
					waitForStatus(n, `"resealed":false,"resealPending":"the nodes encrypt with different keys"`)
				}
			}
		}
		restartAll(oldClusterSecret, newClusterSecret)
		restartAll(newClusterSecret, oldClusterSecret)
		newURL := signURL()
		waitForStatus(w, `"resealed":true`)
		restartAll(newClusterSecret, "")
		stop()

		for _, n := range c.Nodes {
			n.OK(newURL)
			if a := n.Request(oldURL); a.Status/100 != 4 {
				t.Errorf("URL of the old secret: %d %s", a.Status, a.Text)
			}
			if log := n.Log.String(); strings.Contains(log, "wrong_secret") || strings.Contains(log, "Decrypt packet failed") {
				t.Error("a node rejected a peer during the rotation")
			}
		}
		// The last node trusts the others, so only their checks can exclude it.
		if err := c.Nodes[3].Close(); err != nil {
			t.Fatal(err)
		}
		if c.Start(3, withSecrets(t, oldClusterSecret, newClusterSecret)) == nil {
			t.Error("a node with the old secret became ready")
		}
		for _, want := range []string{"wrong_secret", "gossip rejected"} {
			if !strings.Contains(w.Log.String(), want) {
				t.Errorf("log does not contain %q", want)
			}
		}
	})
}

func TestResealedDetectsABrieflyUsedKey(t *testing.T) {
	if testing.Short() {
		t.Skip("restarts servers repeatedly with different keys")
	}
	t.Parallel()
	const shop = "/management/orgs/acme/apps/shop"
	for want, call := range map[string]apitest.Call{
		"mail task":        {Path: "/management/_emailcode", Body: `{"email":"acme@example.org"}`},
		"webhook task":     {Path: shop + "/webhooks", Body: `{"url":"https://10.9.9.9/","collection":"items","paused":true}`},
		"import-file task": {Path: shop + "/imports", Body: `{"collection":"items","format":"csv","size":10}`},
		"credential of":    {Path: shop + "/credentials"},
	} {
		apitest.Simulate(t, func(t *testing.T) {
			dir := t.TempDir()
			var w *apitest.World
			restart := func(keys ...string) {
				if w != nil {
					w.Close()
				}
				w = apitest.NewEmptyWorldWith(t, dir, apitest.Options{Simulated: true, Config: func(c *server.Config) {
					withSecrets(t, keys[0], strings.Join(keys[1:], ""))(c)
					c.Node.Secret, c.Node.SecondarySecret = nil, nil
				}})
			}
			restart(oldClusterSecret)
			call.Method, call.Token = "POST", w.NewOrg("acme").Owner
			waitForStatus(w, `"resealed":true`)
			restart(newClusterSecret, oldClusterSecret)
			if a := w.Request(call); a.Status/100 != 2 {
				t.Fatal(a.Text)
			}
			time.Sleep(time.Second)

			restart(oldClusterSecret)
			for range 30 {
				if a := clusterStatus(w); a.Get("data", "resealed") != false {
					t.Fatalf("%s needs a missing key: %s", want, a.Text)
				}
				time.Sleep(2 * time.Second)
			}
			waitForStatus(w, "cannot re-encrypt "+want)
			restart(oldClusterSecret, newClusterSecret)
			waitForStatus(w, `"resealed":true`)
			restart(oldClusterSecret)
			waitForStatus(w, `"resealed":true`)
			// Unlike the status, the metric is collected periodically.
			waittest.Until(t, "the metric is 1", func() bool { return w.Metric(t, "trellis_cluster_resealed") == 1 })
		})
	}
}

// TestWebhookSecretSurvivesRetryAndRestart creates one webhook before a restart, and one after it.
func TestWebhookSecretSurvivesRetryAndRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var names []string
	var receivers []*resttest.Receiver
	for _, name := range []string{"before", "after"} {
		to := resttest.NewReceiver(t)
		s, err := apitest.OpenWith(dir, apitest.Options{Direct: true, Config: to.Configure})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		w, r := &apitest.World{T: t, Server: s}, &apitest.Rest{T: t, Server: s}
		create := apitest.Call{
			Method: "POST", Path: resttest.WebhooksPath(r), Token: s.Admin, Header: map[string]string{"Idempotency-Key": name},
			Body: apitest.Object{"url": to.URL, "collection": "items", "since": "all", "paused": true},
		}
		created := w.OK(create)
		secret := created.Str("data", "secret")
		if again := w.OK(create).Str("data", "secret"); again != secret {
			t.Errorf("retry returned the secret %q, want %q", again, secret)
		}
		to.WithLock(func() { to.Secrets = append(to.Secrets, secret) })
		names, receivers = append(names, name), append(receivers, to)
		r.OK("POST", "/items", fmt.Sprintf(`{"name":%q}`, name))
		resttest.AdminRequest(r, "PUT", create.Path+"/"+created.Str("data", "uuid"), `{"paused":false}`)
		for _, to := range receivers {
			to.WaitForNames(names...)
		}
		s.Close()
	}
}

func TestNodeWithoutItsKeyIsNotReady(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		const shop = "/management/orgs/acme/apps/shop"
		dir := t.TempDir()
		var w *apitest.World
		// restart checks that the node names exactly the missing key, or is ready if that is empty.
		restart := func(missing string, keys ...string) {
			t.Helper()
			if w != nil {
				w.Close()
			}
			w = apitest.NewEmptyWorldWith(t, dir, apitest.Options{Simulated: true, Config: func(c *server.Config) {
				c.Webhooks.AllowPrivate = true
				for _, key := range keys {
					c.Directory.Keys = append(c.Directory.Keys, []byte(key))
				}
			}})
			want := 200
			if missing != "" {
				want = 503
				ring, err := seal.NewRing([]byte(missing))
				if err != nil {
					t.Fatal(err)
				}
				if !strings.Contains(w.Log.String(), "missing encryption key "+ring.KeyID()) {
					t.Errorf("log does not name the key %s: %s", ring.KeyID(), w.Log.String())
				}
			}
			for _, path := range []string{"/status", "/status?caught_up=true", "/lb-status"} {
				// The OpenAPI document does not describe the body of the 503 response, so Try also fails.
				if got, err := w.Try(apitest.Call{Path: path}); got.Status != want {
					t.Fatalf("with the keys %q, GET %s returned %d (error %v), want %d", keys, path, got.Status, err, want)
				}
			}
		}
		restart("", oldClusterSecret)
		owner := w.NewOrg("acme").Owner
		restart(oldClusterSecret)
		restart(oldClusterSecret, newClusterSecret)
		restart("", newClusterSecret, oldClusterSecret)

		// Only a value in an application partition needs the new key.
		hook := w.OK(apitest.Call{Method: "POST", Path: shop + "/webhooks", Token: owner, Body: `{"url":"https://10.9.9.9/","collection":"items","paused":true}`})
		restart(newClusterSecret, oldClusterSecret)

		// If the key is lost, the operator deletes the value.
		w.OK(apitest.Call{Method: "DELETE", Path: shop + "/webhooks/" + hook.Str("data", "uuid"), Token: owner})
		waittest.Until(t, "the node is ready", func() bool { return w.Node.Serving(t.Context()) == nil })
	})
}

func TestJoiningNodeChecksTheKeysOfLaterReplicas(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		withKeys := func(c *server.Config, keys ...string) {
			c.Node.Secret, c.Node.Partitions, c.Webhooks.AllowPrivate = []byte(oldClusterSecret), 1, true
			for _, key := range keys {
				c.Directory.Keys = append(c.Directory.Keys, []byte(key))
			}
		}
		c := apitest.StartSimulatedCluster(t, 3, func(c *server.Config) {
			if c.Node.Name == "n2" {
				withKeys(c, newClusterSecret, oldClusterSecret)
			} else {
				withKeys(c, oldClusterSecret, newClusterSecret)
			}
		})
		// Only a value in the application partition needs the new key.
		owner := c.Nodes[0].NewOrg("acme").Owner
		c.Nodes[1].OK(apitest.Call{
			Method: "POST", Path: "/management/orgs/acme/apps/shop/webhooks", Token: owner, Body: `{"url":"https://10.9.9.9/","collection":"items","paused":true}`,
		})

		joining := c.Nodes[2]
		joining.Close()
		time.Sleep(30 * time.Second)
		err := c.Start(2, func(c *server.Config) {
			withKeys(c, oldClusterSecret)
			c.Node.Storage.FS = vfs.NewMem()
		})
		if err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "the node reports the missing key", func() bool {
			err := joining.Node.Serving(t.Context())
			return err != nil && strings.Contains(err.Error(), "missing encryption key")
		})
	})
}
