package extensions_test

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

const debugBundlePath = "/system/cluster/debug"

// debugBundle downloads a support bundle, and returns its decompressed files by name.
func debugBundle(w *apitest.World, call apitest.Call) map[string]string {
	w.T.Helper()
	decompress := func(r io.Reader) io.Reader {
		plain, err := gzip.NewReader(r)
		if err != nil {
			w.T.Fatal(err)
		}
		return plain
	}
	call.Path = debugBundlePath
	archive, files := tar.NewReader(decompress(strings.NewReader(w.OK(call).Text))), map[string]string{}
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		} else if err != nil {
			w.T.Fatal(err)
		}
		var r io.Reader = archive
		if strings.HasSuffix(header.Name, ".pprof") {
			r = decompress(r)
		}
		content, err := io.ReadAll(r)
		if err != nil {
			w.T.Fatal(err)
		}
		files[header.Name] = string(content)
	}
}

func TestDebugBundleRevealsNothingAndNeedsNoQuorum(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three nodes and collects debug bundles")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		secrets := withSecrets(t, oldClusterSecret, newClusterSecret)
		c := apitest.StartSimulatedCluster(t, 3, func(c *server.Config) {
			secrets(c)
			c.API.LogRequests = true
			c.Email.Password, c.Email.From, c.HTTPS.Email = "xyzzy", "xyzzy@example.org", "xyzzy@example.org"
			c.Bucket.Endpoint = "https://xyzzy:xyzzy@s3.test/xyzzy?key=xyzzy"
		})
		w := c.Nodes[0]
		acme, super := w.NewOrg("acme"), w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
		for _, n := range c.Nodes {
			n.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/items/xyzzy?access_token=" + acme.Owner, Body: `{"xyzzy":"xyzzy"}`})
			n.Request(apitest.Call{Path: "/system/tasks", Basic: "xyzzy@example.org:xyzzy"})
		}
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Body: `{"organization":"b","username":"xyzzy","name":"xyzzy","email":"xyzzy@example.org","password":"xyzzy-xyzzy"}`})
		w.OK(apitest.Call{Method: "POST", Path: "/management/_emailcode", Body: `{"email":"xyzzy@example.org"}`})
		hook := w.OK(apitest.Call{
			Method: "POST", Path: "/management/orgs/acme/apps/shop/webhooks", Token: acme.Owner,
			Body: `{"url":"https://10.9.9.9/xyzzy","collection":"items","paused":true,"headers":{"X-Key":"xyzzy"}}`,
		})
		time.Sleep(5 * time.Second)
		if !strings.Contains(w.Log.String(), "xyzzy") || !strings.Contains(w.OK(apitest.Call{Path: "/system/tasks", Token: super}).Text, "xyzzy") {
			t.Fatal("the log and the tasks must contain the planted values")
		}
		check := func(call apitest.Call, want map[string]string, nodes ...string) {
			t.Helper()
			for _, n := range nodes {
				want[n+"/metrics.txt"], want[n+"/goroutines.txt"], want[n+"/heap.pprof"] = "trellis_build_info", "measureLoop", "inuse_space"
				want[n+"/log.txt"], want[n+"/settings.txt"] = "part=node", "node-id: "+n
			}
			files := debugBundle(w, call)
			for name, text := range want {
				if !strings.Contains(files[name], text) {
					t.Errorf("%s does not contain %q: %.500q", name, text, files[name])
				}
			}
			for name, content := range files {
				for _, secret := range []string{
					"xyzzy", "@example.org", oldClusterSecret, newClusterSecret, apitest.SuperuserPassword, apitest.Password,
					super, acme.Owner, acme.User, apitest.ClientSecret(acme.App), hook.Str("data", "secret"),
				} {
					if i := strings.Index(content, secret); i >= 0 {
						t.Errorf("%s reveals %q: %.200q", name, secret, content[max(0, i-100):])
					}
				}
			}
		}
		check(apitest.Call{Token: super}, map[string]string{"cluster.json": `"role": "leader"`, "tasks.json": "lastError", "missing.json": "[]"}, "n1", "n2", "n3")

		if err := errors.Join(c.Nodes[1].Close(), c.Nodes[2].Close()); err != nil {
			t.Fatal(err)
		}
		// The node has not yet noticed the loss of the quorum.
		check(apitest.Call{Basic: superuserBasic}, map[string]string{"missing.json": "n2"}, "n1")
		time.Sleep(10 * time.Second)
		for _, call := range []apitest.Call{{Basic: superuserBasic}, {Token: super}} {
			check(call, map[string]string{"cluster.json": `"leader": ""`, "n1/leaderless-tasks.json": "lastError", "missing.json": "n3"}, "n1")
		}
		for _, call := range []apitest.Call{{}, {Token: acme.Owner}, {Basic: apitest.SuperuserName + ":wrong"}} {
			call.Path = debugBundlePath
			if a := w.Request(call); a.Status != 401 {
				t.Errorf("%+v: got status %d, want 401", call, a.Status)
			}
		}
	})
}
