package extensions_test

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/locale"
)

func sandboxOf(t *testing.T, w *apitest.World) *directory.Application {
	t.Helper()
	app, err := w.Directory.Application(t.Context(), "acme", "sandbox")
	if err != nil {
		t.Fatal(err)
	}
	return app
}

func TestApplicationRecordIsDecodedOnce(t *testing.T) {
	t.Parallel()
	w := newEmailWorld(t)
	id := sandboxOf(t, w).ID.String()
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox", Token: w.Acme.Owner, Body: apitest.Object{"motto": "new"}})

	// Each decoding makes its own copy of the record.
	var copies sync.Map
	var wg sync.WaitGroup
	for _, org := range []string{"acme", " ACME\t", w.Acme.ID, strings.ToUpper(w.Acme.ID)} {
		for _, name := range []string{"sandbox", "SandBox", "sandbox \t", "\u2003sandbox", id, strings.ToUpper(id)} {
			wg.Go(func() {
				app, err := w.Directory.Application(t.Context(), org, name)
				if err != nil {
					t.Errorf("%q/%q: %v", org, name, err)
					return
				}
				copies.Store(&app.Record.JSON[0], true)
			})
		}
	}
	wg.Wait()
	other := w.NewOrg("other") // This changes the version of all cached applications.
	app, err := w.Directory.ApplicationByID(t.Context(), sandboxOf(t, w).ID)
	if err != nil {
		t.Fatal(err)
	}
	copies.Delete(&app.Record.JSON[0])
	for range copies.Range {
		t.Error("record was decoded again")
	}
	if !strings.Contains(string(app.Record.JSON), "motto") {
		t.Errorf("stale record %s", app.Record.JSON)
	}
	for _, path := range [][2]string{{other.ID, id}, {"acme", id + " "}, {w.Acme.ID + " ", id}, {" ", id}} {
		if _, err := w.Directory.Application(t.Context(), path[0], path[1]); err == nil {
			t.Errorf("%q names an application", path)
		}
	}
}

func TestRecoveryLoadsBrandingForUnknownAccounts(t *testing.T) {
	t.Parallel()
	w := newEmailWorld(t)
	templates := apitest.Object{"user-pin": apitest.Object{"subject": "s", "text": "${pin}"}}
	w.OK(apitest.Call{Method: "PUT", Path: sandboxManagement + "/branding", Token: w.Acme.Owner, Body: apitest.Object{"templates": templates}})
	var loads atomic.Int32
	app := sandboxOf(t, w)
	catalog := app.Catalog
	app.Catalog = func() (*locale.Catalog, error) {
		loads.Add(1)
		return catalog()
	}
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users/resetpw", Body: apitest.Object{"email": "nobody@example.test"}})
	if loads.Load() == 0 {
		t.Error("only a request for an existing account loads the translations")
	}
}
