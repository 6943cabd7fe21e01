package extensions_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// storeJobBody is the body of Usergrid's requests for an export to S3 and an import from S3.
	storeJobBody = `{"properties":{"storage_provider":"s3","storage_info":{"bucket_location":"b","s3_access_id":"id","s3_key":"key"}}}`

	storeJobAlternative = `use "trellis export" and "trellis import"`
)

func TestJobsOnS3AreRejected(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for _, path := range []string{"/export", "/apps/shop/export", "/apps/shop/collection/items/export", "/apps/shop/imports"} {
		a, err := w.Do("POST", "/management/orgs/acme"+path, w.Admin, storeJobBody)
		if err != nil || a.Status != 501 || !strings.Contains(fmt.Sprint(a.Fields["error_description"]), storeJobAlternative) {
			t.Errorf("POST %s: %v %d %s, want 501 and the alternative", path, err, a.Status, a.Body)
		}
	}
}

// TestStoredJobsOnS3End proposes the commands with which release 0.3 stores its jobs on S3. Each
// unfinished job must fail, and each task must be deleted, because it contains credentials.
func TestStoredJobsOnS3End(t *testing.T) {
	t.Parallel()
	env := resttest.NewTransferEnv(t)
	shop, err := env.Directory.Application(t.Context(), "acme", "shop")
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name     string
		taskKind string
		taskApp  entity.AppID
		state    entity.JobState
		canceled bool // whether the task is canceled before it is due
		want     string
	}{
		{"queued import", entity.TaskImport, shop.Number, entity.JobCreated, false, "FAILED"},
		{"running import", entity.TaskImport, shop.Number, entity.JobStarted, false, "FAILED"},
		{"canceled import", entity.TaskImport, shop.Number, entity.JobStarted, true, "FAILED"},
		{"finished import", entity.TaskImport, shop.Number, entity.JobFinished, false, "FINISHED"},
		{"queued export", entity.TaskExport, entity.Management, entity.JobCreated, false, "FAILED"},
		{"running export", entity.TaskExport, shop.Number, entity.JobStarted, false, "FAILED"},
		{"canceled export", entity.TaskExport, shop.Number, entity.JobStarted, true, "FAILED"},
		{"finished export", entity.TaskExport, shop.Number, entity.JobFinished, false, "FINISHED"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := &resttest.TransferEnv{Server: env.Server, T: t}
			propose := func(app entity.AppID, op command.Op) {
				t.Helper()
				if _, err := cluster.Do(t.Context(), w.Node, command.Unrestricted(), app, op); err != nil {
					t.Fatal(err)
				}
			}
			job := entity.Job{ID: entity.NewID(), Kind: entity.JobImport, State: tc.state, Target: "b", Organization: shop.Organization, Files: 1}
			jobApp, path := shop.Number, resttest.ShopManagement+"/imports/"+job.ID.String()
			if tc.taskKind == entity.TaskExport {
				job.Kind, jobApp, path = entity.JobExport, entity.Management, "/management/orgs/acme/export/"+job.ID.String()
			}
			propose(jobApp, command.PutJob{Job: job, Files: []entity.JobFile{{State: tc.state, Name: "acme/shop"}}})

			task := command.NewTask{ID: job.ID, Kind: tc.taskKind, Priority: entity.Idle}
			if tc.taskApp != jobApp {
				task.ID = entity.NewID()
			}
			if tc.canceled {
				task.NotBefore = time.Now().Add(time.Hour).UnixMilli()
			}
			body, err := json.Marshal(map[string]any{"Access": map[string]string{"Key": "id", "Secret": "key"}, "Job": [16]byte(job.ID)})
			if err != nil {
				t.Fatal(err)
			}
			task.Body, err = w.Directory.Seal(task.ID, 'j', body)
			if err != nil {
				t.Fatal(err)
			}
			propose(tc.taskApp, command.PutTask{Task: task})
			if tc.canceled {
				w.Must("DELETE", resttest.ShopManagement+"/tasks/"+task.ID.String(), w.Admin, "")
			}

			waittest.Until(t, "the task has been deleted", func() bool {
				var exists bool
				err := cluster.Read(t.Context(), w.Node, tc.taskApp, func(v *storage.View) (err error) {
					_, exists, err = tables.Tasks.Get(v, task.ID)
					return err
				})
				return err == nil && !exists
			})
			got := fileJob(w, "GET", path, "")
			if got.State != tc.want || strings.Contains(got.Message, storeJobAlternative) != (tc.want == "FAILED") {
				t.Errorf("job = %+v, want the state %s, and the alternative if it failed", got, tc.want)
			}
			if file := w.Must("GET", path+"/files", w.Admin, "").Entity(); file["state"] != tc.want {
				t.Errorf("file = %v, want the state %s", file, tc.want)
			}
		})
	}
}
