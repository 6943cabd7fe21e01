//go:build browser

package browser_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage"
)

// TestBrowserPortalCluster downloads and restores a backup, drains a node and cancels the drain,
// and removes a failed node. The portal must explain each action before performing it.
func TestBrowserPortalCluster(t *testing.T) {
	cluster := apitest.StartCluster(t)
	org, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	(&apitest.Rest{T: t, Server: org, Token: org.Admin}).OK("POST", "/items", `{"name":"tea"}`)
	first := &apitest.Rest{T: t, Server: cluster.Servers[0]}
	super := resttest.SuperToken(first)
	// state returns a node's state as reported by the API.
	state := func(name string) string {
		t.Helper()
		a, err := first.Do("GET", "/system/cluster", super, "")
		var view struct {
			Data struct {
				Nodes []struct{ Name, State string }
			}
		}
		if err == nil {
			err = json.Unmarshal([]byte(a.Body), &view)
		}
		if err != nil {
			t.Fatalf("%v %s", err, a.Body)
		}
		for _, n := range view.Data.Nodes {
			if n.Name == name {
				return n.State
			}
		}
		return ""
	}

	v := visit(t, first.URL)
	v.signIn(apitest.SuperuserName, apitest.SuperuserPassword)
	v.open("#cluster")
	v.see(`//p[span="healthy"][contains(., "can survive 1 node failure")]`)
	dir := v.enableDownloads()
	v.open("#backups")
	v.see(`//h3[.="Scheduled backups are disabled"]`)
	v.click("Download backup")
	restored := restore(t, v.waitForDownload(dir+"/trellis-*.tar"))
	if a, err := restored.Do("GET", org.App+"/items", resttest.SuperToken(&apitest.Rest{T: t, Server: restored}), ""); err != nil || !strings.Contains(a.Body, `"name":"tea"`) {
		t.Errorf("backup is missing the stored data: %v %s", err, a.Body)
	}

	v.open("#cluster")
	// press clicks a button in a node's row and checks the portal's confirmation prompt.
	press := func(node, button string, wantTexts ...string) {
		t.Helper()
		v.run("void (window.question = '')")
		v.do(chromedp.Click(chromedp.Search(fmt.Sprintf(`//tr[td[1]=%q]//button[.=%q]`, node, button))))
		prompt := v.run("window.question")
		for _, text := range wantTexts {
			if !strings.Contains(prompt, text) {
				t.Errorf("prompt for %s does not contain %q: got %q", button, text, prompt)
			}
		}
	}
	press("n2", "Drain", "Drain n2? It has replicas of 2 partitions.", "none of them", "keeps those replicas")
	v.see(`//p[@role="status"][starts-with(., "n2 keeps 2 partitions")]`)
	if is := state("n2"); is != "draining" {
		t.Errorf("unexpected state of n2: %s", is)
	}
	press("n2", "Activate")
	v.see(`//tr[td[1]="n2"]//button[.="Drain"]`)
	if is := state("n2"); is != "active" {
		t.Errorf("unexpected state of n2: %s", is)
	}

	if err := cluster.Servers[2].Close(); err != nil {
		t.Fatal(err)
	}
	cluster.Servers[2] = nil
	v.see(`//tr[td[1]="n3"]//button[.="Remove"]`)
	press("1", "Verify replicas")
	v.see(`//span[.="cannot check n3"]`)
	press("n3", "Remove", "is unreachable", "can rejoin only as a new node")
	v.do(chromedp.WaitNotPresent(chromedp.Search(`//tr[td[1]="n3"]`)))
	v.see(`//div[@role="alert"]/p[b="too few nodes:"]`)
	waittest.Until(t, "n3 is removed", func() bool { is := state("n3"); return is == "" || is == "removed" })
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

func TestBrowserPortalMoves(t *testing.T) {
	w := apitest.NewWorldWith(t, apitest.Options{Config: resttest.SuspendFirstMove})
	v := visit(t, w.URL)
	v.signIn(apitest.SuperuserName, apitest.SuperuserPassword)
	v.open("#cluster")
	v.click("Move an application")
	v.fill(`[name="application"]`, "acme/sandbox")
	v.run(`void (document.querySelector('[name="to"]').value = '2')`)
	v.click("Start move")
	v.see(`//tr[td[2]="acme/sandbox"][td[3]="1 to 2"]//span[.="copying"]`)
	v.click("Cancel move")
	v.see(`//td[span="aborted"][contains(., "canceled by an operator")]`)

	// Real saturation would take 15 seconds of load. TestSaturatedPartitionIsReported covers it.
	v.run(`void (window.fetch = ((original) => async (...args) => {
		const response = await original(...args)
		if (!response.url.endsWith('/system/cluster')) return response
		const body = await response.json()
		Object.assign(body.data.partitions[1], { saturated: true, heaviest: [{ application: 'acme/sandbox', share: 0.9 }] })
		body.data.problems.push({ severity: 'advice', kind: 'saturated', text: 'partition 1 is 90% utilized' })
		return Response.json(body)
	})(fetch))`)
	v.see(`//p[b="saturated:"][contains(., "90%")]`)
	v.click("Move acme/sandbox")
	v.click("Start move")
	v.see(`//tr[td[3]="1 to 3"]//span[.="moved" or .="done"]`)
	v.see(`//td[.="3 (dedicated to acme/sandbox)"]`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// restore starts a server from a backup file.
func restore(t *testing.T, file string) *apitest.Server {
	t.Helper()
	backup, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer backup.Close()
	dir := filepath.Join(t.TempDir(), "restored")
	cfg := recovery.Config{Storage: storage.DefaultConfig(dir), Version: "test"}
	if _, err := recovery.Restore(t.Context(), cfg, backup); err != nil {
		t.Fatal(err)
	}
	s, err := apitest.OpenWith(dir, apitest.Options{Empty: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func TestBrowserPortalClusterShowsFailedReplica(t *testing.T) {
	w := apitest.NewWorldWith(t, apitest.Options{Config: resttest.PanicOnPoisons})
	w.Request(apitest.Call{Method: "POST", Path: "/acme/sandbox/poisons", Body: apitest.Object{"n": 1}})
	v := visit(t, w.URL)
	v.signIn(apitest.SuperuserName, apitest.SuperuserPassword)
	v.open("#cluster")
	v.see(`//div[@role="alert"][contains(., "CreateEntities, application acme/sandbox")]`)
	v.see(`//div[@role="alert"]//code[.="trellis cluster repair 1"]`)
	v.checkScreen("cluster")
}
