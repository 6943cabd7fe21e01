package extensions_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/transfer"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// steppedExport is an export job whose steps the test runs, instead of the server.
type steppedExport struct {
	background.Host // Only View is implemented.

	w    *resttest.TransferEnv
	app  entity.AppID
	id   entity.ID
	path string
}

// newLeader returns the handlers of a node that has run no step yet.
func newLeader(w *resttest.TransferEnv) *transfer.Handlers {
	h := transfer.New(transfer.DefaultConfig(), w.Node, w.Directory, w.Assets, nil, query.New(query.DefaultConfig()), nil)
	w.Cleanup(func() { h.Close(w.Context()) })
	return h
}

func startSteppedExport(w *resttest.TransferEnv, body string) *steppedExport {
	w.Helper()
	app, err := w.Directory.Application(w.Context(), "acme", "shop")
	if err != nil {
		w.Fatal(err)
	}
	e := &steppedExport{w: w, app: app.Number, id: entity.NewID()}
	e.path = resttest.ShopManagement + "/exports/" + e.id.String()
	record := func(_ entity.AppID, op command.Op, then ...command.Op) error {
		op.(command.PutJob).Task.NotBefore = time.Now().Add(time.Hour).UnixMilli()
		return e.propose(command.Together{First: op, Then: then})
	}
	if _, err := newLeader(w).StartFileExport(w.Context(), transfer.JobRequest{ID: e.id, Record: record}, jsontext.Value(body), &app.Application); err != nil {
		w.Fatal(err)
	}
	return e
}

func (e *steppedExport) View() (*storage.View, error) { return e.w.Node.View(e.w.Context(), e.app) }

func (e *steppedExport) propose(op command.Op) error {
	_, err := cluster.Do(e.w.Context(), e.w.Node, command.Unrestricted(), e.app, op)
	return err
}

// stepUntil runs steps until the job has finished or has written the given number of entities.
func (e *steppedExport) stepUntil(leader *transfer.Handlers, written uint64) {
	w := e.w
	w.Helper()
	budget := w.Resources.NewBudget(fairshare.Client{})
	defer budget.Close()
	for {
		var task entity.Task
		err := cluster.Read(w.Context(), w.Node, e.app, func(v *storage.View) (err error) {
			task, _, err = tables.Tasks.Get(v, e.id)
			return err
		})
		if err != nil {
			w.Fatal(err)
		}
		s, err := leader.FileExportStep(fairshare.WithBudget(w.Context(), budget), &task, e)
		if err != nil {
			w.Fatal(err)
		}
		err = e.propose(command.StepTask{
			ID: e.id, Revision: task.Revision, Effect: s.Effect, Finish: s.Finish, Done: s.Done, Total: s.Total, Body: s.Body, NotBefore: task.NotBefore,
		})
		if err != nil {
			w.Fatal(err)
		}
		if s.Finish || s.Done >= written {
			return
		}
	}
}

func TestExportJobContainsEachEntityOnce(t *testing.T) {
	t.Parallel()
	const count = 1100 // more than one page
	w := resttest.NewTransferEnv(t)
	var file strings.Builder
	file.WriteString("name,n\n")
	for i := range count {
		fmt.Fprintf(&file, "e%d,%[1]d\n", i)
	}
	waitForJob(w, uploadImport(w, resttest.ShopManagement, "items", "csv", file.String()))
	// move makes one written entity the last, and one unwritten entity the first.
	moves := 0
	move := func() {
		moves++
		envFor(w, "shop", "PUT", fmt.Sprint("/items/e", moves), fmt.Sprintf(`{"n":%d,"late%d":1}`, 2*count+moves, moves))
		envFor(w, "shop", "PUT", fmt.Sprint("/items/e", count-moves), fmt.Sprintf(`{"n":%d}`, -moves))
	}
	for _, format := range []string{"csv", "json"} {
		for _, leaders := range []string{"same", "other", "other and back"} {
			want := exportQuery(w, format, "items", "order by n")
			e := startSteppedExport(w, `{"collection":"items","format":"`+format+`","ql":"order by n"}`)
			leader := newLeader(w)
			e.stepUntil(leader, 1)
			move()
			switch leaders {
			case "other":
				leader = newLeader(w)
				want = exportQuery(w, format, "items", "order by n")
			case "other and back":
				e.stepUntil(newLeader(w), 1)
				move()
				want = exportQuery(w, format, "items", "order by n")
			}
			e.stepUntil(leader, count+1)
			job := fileJob(w, "GET", e.path, "")
			if got := w.Must("GET", e.path+"/data", w.Admin, "").Body; got != want || job.File.Lines != count {
				t.Errorf("%s, %s leader: the file with %d entities is not a snapshot", format, leaders, job.File.Lines)
			}
		}
	}
}
