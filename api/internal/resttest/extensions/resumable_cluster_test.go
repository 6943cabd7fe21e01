package extensions_test

import (
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// atNode returns a copy of an upload that uses another node.
func atNode(u resttest.Upload, node *apitest.Server) resttest.Upload {
	u.Rest = &apitest.Rest{T: u.T, Server: node, Token: u.Token}
	return u
}

func TestUploadSurvivesAMove(t *testing.T) {
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		admin := &apitest.Rest{T: t, Server: m.Server, Token: m.Acme.Owner}
		u := resttest.CreateUpload(admin, "/acme/shop/clips", string(resttest.RandomBytes(1, 300_000)))
		for i, w := range m.nodes {
			atNode(u, w.Server).Store(i*70_000, (i+1)*70_000)
			if err := proposeMove(t.Context(), m.Node, m.number, 3-m.Application().Partition); err != nil {
				t.Fatal(err)
			}
			m.awaitState(entity.MoveDone)
		}
		if offset := u.Offset(); offset != 210_000 {
			t.Errorf("offset is %d, want 210000", offset)
		}
		u.Resume()
	})
}

func TestUploadSurvivesRestartsAndExpires(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		const lifetime = 2 * time.Minute
		edit := func(c *server.Config) {
			c.Node.Secret, c.Resumable.Lifetime = []byte("a secret that only the tests know"), lifetime
		}
		c := apitest.StartSimulatedCluster(t, 3, edit)
		w := c.Nodes[0]
		w.Acme = w.NewOrg("acme")
		admin := &apitest.Rest{T: t, Server: w.Server, Token: w.Acme.Owner}
		used := func(r *apitest.Rest) int64 {
			a := resttest.Tus(r, "GET", "/management/orgs/acme/apps/shop/quota", "")
			return apitest.Number(a.Fields["data"].(map[string]any)["usedByFiles"])
		}
		w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/quota", Token: admin.Token, Body: `{"userBytes":1}`})
		content := string(resttest.RandomBytes(1, 300_000))
		u := resttest.CreateUpload(admin, "/acme/shop/clips", content)
		abandoned := resttest.CreateUpload(admin, "/acme/shop/clips", content, "filename", "a")
		abandoned.Store(0, 200_000)
		for i, node := range c.Nodes {
			atNode(u, node.Server).Store(i*70_000, (i+1)*70_000)
			if err := node.Close(); err != nil {
				t.Fatal(err)
			}
			if offset := atNode(u, c.Nodes[(i+1)%3].Server).Offset(); offset != (i+1)*70_000 {
				t.Fatalf("without node %d: offset is %d", i, offset)
			}
			if err := c.Start(i, edit); err != nil {
				t.Fatal(err)
			}
		}
		u = atNode(u, w.Server)
		u.Resume()

		time.Sleep(lifetime) // The time is simulated.
		for _, expired := range []resttest.Upload{u, atNode(abandoned, w.Server)} {
			if status := expired.Head().Status; status != 404 {
				t.Errorf("expired upload: got %d, want 404", status)
			}
		}
		if got := used(u.Rest); got != int64(len(content)) {
			t.Errorf("files use %d bytes, want %d", got, len(content))
		}
		app := resttest.ShopIn(w).Application().Number
		v, err := w.Node.View(t.Context(), app)
		if err != nil {
			t.Fatal(err)
		}
		defer v.Close()
		uploads, _ := tables.Keys(v, tables.Uploads.In(app))
		blobs, _ := tables.Keys(v, tables.Blobs.In(app))
		tasks, _, _ := storage.TasksOf(v, app, 10)
		if len(uploads) != 0 || len(blobs) != 1 || len(tasks) != 0 {
			t.Errorf("got uploads %v, blobs %v and tasks %v; want only one blob", uploads, blobs, tasks)
		}
	})
}

func TestUploadToS3SurvivesTheLossOfItsLeader(t *testing.T) {
	bucket, err := objects.Open(objectstest.Start(t, "data").Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	c := apitest.StartCluster(t, func(c *server.Config) {
		c.Objects, c.NewObjects, c.Uploads.FileBytes = assets.Bucket{Client: bucket}, true, 20<<20
	})
	s, err := c.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	u := resttest.CreateUpload(&apitest.Rest{T: t, Server: s}, s.App+"/clips", strings.Repeat("0123456789", objects.MinPart/9))
	u.Store(0, objects.MinPart+100)
	app, err := s.Directory.Application(t.Context(), strings.Split(s.App, "/")[1], "sandbox")
	if err != nil {
		t.Fatal(err)
	}
	for i, node := range c.Servers {
		if node.Node.Leads(app.Partition) {
			u = atNode(u, c.Servers[(i+1)%3])
			c.Servers[i] = nil
			node.Close()
			break
		}
	}
	waittest.Until(t, "the partition has a leader", func() bool { return u.Head().Status == 200 })
	if offset := u.Offset(); offset != objects.MinPart+100 {
		t.Errorf("offset is %d", offset)
	}
	u.Resume()
}
