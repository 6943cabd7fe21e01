package extensions_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// deployToCents deploys a migration that must run exactly once for each entity.
const deployToCents = `PUT ~/functions?allowDestructive=true {"code":"` + resttest.Prelude +
	`export const toCents = migration({collection: 'items'}, (ctx, e) => ({...e, price: e.price * 100}))"}`

func newMigrationEnv(t *testing.T) restoreEnv {
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	return newRestoreEnv(t)
}

func (w restoreEnv) wantPrice(app string, want int) {
	w.Helper()
	if got := w.send(app, "GET /items/tea").Entity()["price"]; fmt.Sprint(got) != fmt.Sprint(want) {
		w.Errorf("price in %s is %v, want %d", app, got, want)
	}
}

func (w restoreEnv) wantRejection(app, request, text string) {
	w.Helper()
	if a := w.send(app, request); a.Status != 412 || !strings.Contains(a.Body, text) {
		w.Errorf("got %d %s, want 412 with %q", a.Status, a.Body, text)
	}
}

// withoutList returns an export as release 0.3 would have written it.
func withoutList(file string) string {
	header, rest, _ := strings.Cut(file, "\n")
	return regexp.MustCompile(`,"migrations":\[.*\]`).ReplaceAllString(header, "") + "\n" + rest
}

func TestRestoredCollectionIsNotMigratedAgain(t *testing.T) {
	w := newMigrationEnv(t)
	w.run("shop", `POST /items {"name":"tea","price":3}`, deployToCents)
	for app, file := range map[string]string{
		"whole":      w.snapshot("shop"),
		"collection": w.Export("shop", w.Admin, "&collection=items"),
		"older":      withoutList(w.snapshot("shop")),
	} {
		w.NewApp(app)
		w.restore(app, file, "")
		w.restore(app, file, "")
		w.run(app, deployToCents)
		w.wantPrice(app, 300)
	}
}

func TestRejectedImportKeepsTheMigrations(t *testing.T) {
	w := newMigrationEnv(t)
	w.run("shop", `POST /items {"price":3}`, `PUT /notes/_settings {"hidden":["h"]}`)
	w.NewApp("copy")
	w.run("copy", `POST /notes {"a":1}`, deployToCents)
	w.wantRejection("copy", "POST ~/import?part=entities "+w.snapshot("shop"), "collection notes")
	w.wantText("copy", "GET ~/functions/migrations", 200, `"state":"finished"`)
}

func TestImportRejectsOtherMigrations(t *testing.T) {
	const load, replace = "POST ~/import?part=entities ", "POST ~/import?part=entities&replace=true "
	w := newMigrationEnv(t)
	w.run("shop", `POST /items {"name":"tea","price":3}`, `POST /aardvarks {"a":1}`)
	before, beforeOnly := w.snapshot("shop"), w.Export("shop", w.Admin, "&collection=items")
	w.run("shop", deployToCents)
	after := w.snapshot("shop")
	w.wantRejection("shop", load+beforeOnly, "toCents")
	w.wantRejection("shop", replace+before, "toCents")
	if got := w.snapshot("shop"); resttest.WithoutHeaderAndTrailer(got) != resttest.WithoutHeaderAndTrailer(after) {
		t.Errorf("a rejected import changed the application:\n%s", got)
	}
	w.restore("shop", withoutList(beforeOnly), "") // It counts as current.

	w.NewApp("behind")
	w.run("behind", `POST /items {"price":1}`)
	w.wantRejection("behind", load+after, "deploy that migration first")
	w.wantRejection("behind", replace+withoutList(after), "deploy that migration first")

	// An empty collection takes the migrations of the export, but only in a restore.
	w.run("shop", "DELETE /items/tea", `PUT /items/_settings {"hidden":["h"]}`)
	w.wantRejection("shop", load+beforeOnly, "toCents")
	if got := w.send("shop", replace+beforeOnly).Body; !strings.Contains(got, "predates migration toCents") {
		t.Errorf("response does not name the pending migration: %s", got)
	}
	w.restore("shop", beforeOnly, "&replace=true")
	w.run("shop", deployToCents)
	w.wantPrice("shop", 300)
}

func TestImportFailsAfterMigration(t *testing.T) {
	const line = ` {"kind":"entity","collection":"%s","uuid":"10000000-0000-4000-8000-00000000000%d","data":{"price":1}}`
	w := newMigrationEnv(t)
	data, _ := w.send("shop", "POST ~/import?part=entities"+fmt.Sprintf(line, "items", 1)).Fields["data"].(map[string]any)
	next := fmt.Sprint("POST ~/import?part=entities&lastMigration=", data["lastMigration"])
	job := startJob(w.TransferEnv, resttest.ShopManagement+"/imports", `{"collection":"items","format":"csv","size":8}`)
	w.run("shop", deployToCents)

	w.wantRejection("shop", next+fmt.Sprintf(line, "items", 2), "toCents")
	w.run("shop", next+fmt.Sprintf(line, "others", 3))
	w.Must("PUT", job+"/data", w.Admin, "price\n1\n")
	if status := waitForJob(w.TransferEnv, job); status.State != "FAILED" || !strings.Contains(w.Must("GET", job, w.Admin, "").Body, "toCents") {
		t.Errorf("job: %+v, want a failure that names the migration", status)
	}
	if got := w.send("shop", "GET /items").Entities(); len(got) != 1 {
		t.Errorf("entities were imported after the migration: %v", got)
	}
	w.run("shop", "POST ~/import?part=entities"+fmt.Sprintf(line, "items", 2))
}

// TestExportJobFailsAfterMigration delays the job until the migration has finished.
func TestExportJobFailsAfterMigration(t *testing.T) {
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	r, withoutTasks := startPausable(t)
	w := restoreEnv{&resttest.TransferEnv{Server: r.Server, T: t}}
	w.run("sandbox", `POST /items {"name":"tea","price":3}`)
	var job string
	schedule := func(at time.Time) {
		id, _ := entity.ParseID(job[strings.LastIndex(job, "/")+1:])
		app, err := w.Directory.Application(t.Context(), "acme", "sandbox")
		if err == nil {
			_, err = w.Node.Propose(t.Context(), app.Number, command.Command{Op: command.ScheduleTask{ID: id, NotBefore: at.UnixMilli()}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	withoutTasks(func() {
		job = startJob(w.TransferEnv, "/management/orgs/acme/apps/sandbox/exports", `{"collection":"items","format":"json"}`)
		schedule(time.Now().Add(time.Hour))
	})
	w.run("sandbox", deployToCents)
	schedule(time.Now())
	if status := waitForJob(w.TransferEnv, job); status.State != "FAILED" || !strings.Contains(w.Must("GET", job, w.Admin, "").Body, "toCents") {
		t.Errorf("job: %+v, want a failure that names the migration", status)
	}
}
