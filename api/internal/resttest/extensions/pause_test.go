package extensions_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage"
)

func TestRestoredClusterSendsNothingUntilItIsResumed(t *testing.T) {
	to := resttest.NewReceiver(t)
	original := resttest.StartForReceiver(t, to)
	to.Create(original, `"collection":"orders"`)
	backup, err := original.Node.Backup(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "restored")
	_, err = recovery.Restore(t.Context(), recovery.Config{Storage: storage.DefaultConfig(dir), Version: "test"}, backup)
	if err = errors.Join(err, backup.Close(), original.Close()); err != nil {
		t.Fatal(err)
	}
	s, err := apitest.OpenWith(dir, apitest.Options{Empty: true, Direct: true, Config: to.Configure})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() { _ = s.Close() })
	s.Admin = original.Admin
	w, r := &apitest.World{T: t, Server: s}, &apitest.Rest{T: t, Server: s, Token: s.Admin}
	super := w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	wantPaused := func(want bool, metric string) {
		t.Helper()
		if got := w.OK(apitest.Call{Path: "/system/cluster", Token: super}).Get("data", "paused"); got != want {
			t.Errorf("paused is %v, want %t", got, want)
		}
		if text, err := w.Metrics(); err != nil || !strings.Contains(text, "\ntrellis_cluster_paused "+metric+"\n") {
			t.Errorf("trellis_cluster_paused is not %s: %v", metric, err)
		}
	}
	wantPaused(true, "1")

	r.OK("POST", "/orders", `{"name":"first"}`)
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "dana@example.test"}})
	// Internal tasks still run. When this one has finished, the runner has also seen the others.
	r.OK("POST", "/things", `{}`)
	resttest.AdminRequest(r, "POST", r.App+"/things/_reindex", "")
	waittest.Until(t, "the collection has been reindexed and the email is queued", func() bool {
		tasks := fmt.Sprint(w.OK(apitest.Call{Path: "/system/tasks", Token: super}).Get("data", "tasks"))
		return !strings.Contains(tasks, "kind:reindex") && strings.Contains(tasks, "kind:mail")
	})
	to.WithLock(func() {
		if len(to.Rows) > 0 || len(s.Emails.All()) > 0 {
			t.Errorf("the paused cluster sent %v and %v", to.Rows, s.Emails.All())
		}
	})

	w.OK(apitest.Call{Method: "PUT", Path: "/system/cluster/resume", Token: super})
	wantPaused(false, "0")
	to.WaitForNames("first")
	waittest.Until(t, "the email has been sent", func() bool { return len(s.Emails.All()) > 0 })
}
