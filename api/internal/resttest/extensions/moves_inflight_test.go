package extensions_test

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage/entity"
)

// source returns the leader of the application's partition.
func (m *movingShop) source() *apitest.World { return m.nodes[m.leader(m.Application().Partition)] }

// startUpload sends a user's form with a file to the source, until finish is called.
func (m *movingShop) startUpload(method, path string) (finish func() apitest.Response) {
	body, sender := io.Pipe()
	req, _ := http.NewRequestWithContext(m.T.Context(), method, m.source().URL+resttest.ShopPath+path, body)
	req.Header = http.Header{"Authorization": {"Bearer " + m.LeeToken}, "Content-Type": {"multipart/form-data; boundary=b"}}
	var (
		wg       sync.WaitGroup
		response apitest.Response
	)
	w, end := m.source(), make(chan struct{})
	wg.Go(func() { response, _ = w.Send(req) })
	wg.Go(func() {
		defer sender.Close()
		_, err := io.WriteString(sender, "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n")
		for err == nil {
			select {
			case <-end:
				_, _ = io.WriteString(sender, "\r\n--b--\r\n")
				return
			case <-time.After(time.Second / 2):
				_, err = sender.Write(make([]byte, 16<<10))
			}
		}
	})
	time.Sleep(time.Second)
	return func() apitest.Response { close(end); wg.Wait(); return response }
}

func TestSlowTransfersDuringAMove(t *testing.T) {
	if testing.Short() {
		t.Skip("moves an application between nodes during uploads and downloads")
	}
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		m.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/config", Token: m.AdminToken, Body: `{"version":1,"access":"owner"}`})
		ids := m.OK(apitest.Call{Method: "POST", Path: resttest.ShopPath + "/orders", Token: m.LeeToken, Body: `[{"name":"contested"},{"name":"liked"},{"name":"late"},{"name":"large"}]`}).Each("entities", "uuid")
		contestedPath, likedPath, latePath, largePath := "/orders/"+ids[0], "/orders/"+ids[1], "/orders/"+ids[2], "/orders/"+ids[3]
		m.AsAdmin("POST", "/users/lee/likes"+likedPath, nil)
		for _, permission := range m.AsAdmin("GET", "/roles/default/permissions", nil).Get("data").([]any) {
			m.AsAdmin("DELETE", "/roles/default/permissions?permission="+url.QueryEscape(permission.(string)), nil)
		}
		for _, permission := range []string{"get,post:/orders/**", "put:" + likedPath, "put:" + latePath} {
			m.AsAdmin("POST", "/roles/default/permissions", apitest.Object{"permission": permission})
		}
		const binary = "application/octet-stream"
		large := string(resttest.RandomBytes(1, 4<<20))
		m.OK(apitest.Call{Method: "PUT", Path: resttest.ShopPath + largePath, Token: m.AdminToken, Type: binary, Body: large})
		m.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/site", Token: m.AdminToken, Type: binary, Body: resttest.SiteArchive(t, "index.html", "x", "a.png", large)})
		m.OK(apitest.Call{Method: "PUT", Path: "/system/hosts/shop.example.org", Basic: apitest.SuperuserName + ":" + apitest.SuperuserPassword, Body: `{"application":"acme/shop"}`})

		contested, liked, late := m.startUpload("POST", contestedPath), m.startUpload("PUT", likedPath), m.startUpload("PUT", latePath)
		w := m.source()
		stale, err := m.open(t.Context(), w, largePath, http.Header{"Accept": {binary}, wire.ConsistencyHeader: {"stale"}})
		if err != nil {
			t.Fatal(err)
		}
		defer stale.Body.Close()
		req, _ := http.NewRequestWithContext(t.Context(), "GET", w.URL+"/a.png", nil)
		req.Host = "shop.example.org"
		site, err := w.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer site.Body.Close()

		m.moveTo("clean up")
		for name, body := range map[string]io.Reader{"stale": stale.Body, "site": site.Body} {
			if got, err := io.ReadAll(body); string(got) != large {
				t.Errorf("the %s download ended after %d bytes: %v", name, len(got), err)
			}
		}
		m.OK(apitest.Call{Method: "PUT", Path: resttest.ShopPath + contestedPath, Token: m.AdminToken, Type: binary, Body: "first"})
		if a := contested(); a.Status != 401 && a.Code() != "no_quorum" {
			t.Errorf("replacing a file with the post permission: %d %s", a.Status, a.Body)
		}
		if got := m.OK(apitest.Call{Path: resttest.ShopPath + contestedPath, Token: m.AdminToken, Header: map[string]string{"Accept": binary}}).Text; got != "first" {
			t.Error("the file was replaced")
		}
		if a := liked(); a.Status != 200 || a.Entity()["name"] != "liked" {
			t.Errorf("upload to a connected entity: %d %s", a.Status, a.Body)
		}
		m.awaitState(entity.MoveDone)
		hasLeft := w.Node.Residences(m.Application().Partition) == nil
		if a := late(); a.Status != 200 || strings.Contains(a.Body, `"truncated":true`) != hasLeft {
			t.Errorf("upload that outlasts the cleanup: %d %s", a.Status, a.Body)
		}
	})
}

func TestCodeIsRedeemedOnceDuringAMove(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster and moves an application between nodes")
	}
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		m.AsAdmin("PUT", "", apitest.Object{"redirect_uris": []string{resttest.CallbackURL}})
		client := apitest.Form("client_id", apitest.ClientID(m.Acme.App), "redirect_uri", resttest.CallbackURL)
		form := client + "&response_type=code&username=lee&password=pw4lee"
		to, err := url.Parse(m.Request(apitest.Call{Method: "POST", Path: resttest.ShopPath + "/authorize", Type: resttest.FormType, Body: form}).Header.Get("Location"))
		if err != nil || !to.Query().Has("code") {
			t.Fatalf("redirected to %v: %v", to, err)
		}
		query := apitest.Form("grant_type", "authorization_code", "code", to.Query().Get("code"), "client_secret", apitest.ClientSecret(m.Acme.App))
		w, release := m.source(), m.hold("respond")
		var wg sync.WaitGroup
		wg.Go(func() {
			if a, err := w.Try(apitest.Call{Path: resttest.ShopPath + "/token?" + client + "&" + query}); a.Status != 200 && a.Str("error") != "no_quorum" {
				t.Errorf("got %s, %v", a.Text, err)
			}
		})
		time.Sleep(time.Second)
		m.moveTo("clean up")
		release()
		wg.Wait()
	})
}

func TestJobsContinueDuringAMove(t *testing.T) {
	if testing.Short() {
		t.Skip("moves an application during jobs on 1,200 rows")
	}
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		const rows = 1200
		var file strings.Builder
		file.WriteString("text\n")
		for i := range rows {
			fmt.Fprintf(&file, "row%d\n", i)
		}
		admin := func(method, path string, body any) apitest.Result {
			return m.OK(apitest.Call{Method: method, Path: resttest.ShopManagement + path, Token: m.AdminToken, Body: body})
		}
		state := func(job string) string { return admin("GET", job, nil).Str("entities", 0, "state") }
		// across moves the application between two steps of a job, and waits for the job to finish.
		across := func(start func() string) string {
			fence := m.hold("fence")
			m.moveTo("fence")
			m.slow.Store(true)
			job := start()
			if got := state(job); got != "STARTED" {
				t.Errorf("%s is %s at the fence", job, got)
			}
			fence()
			m.until("the switch", func() bool { return m.step.Load() == "clean up" })
			m.slow.Store(false)
			m.until("the job has finished", func() bool { return state(job) == "FINISHED" })
			m.awaitState(entity.MoveDone)
			return job
		}
		across(func() string {
			job := "/imports/" + admin("POST", "/imports", apitest.Object{"collection": "items", "format": "csv", "size": file.Len()}).Str("entities", 0, "uuid")
			admin("PUT", job+"/data", file.String())
			m.until("the first rows", func() bool { return len(m.AsAdmin("GET", "/items", nil).Each("entities", "uuid")) > 0 })
			return job
		})
		job := across(func() string {
			job := "/exports/" + admin("POST", "/exports", `{"collection":"items","format":"csv"}`).Str("entities", 0, "uuid")
			m.until("the first step", func() bool { return state(job) == "STARTED" })
			return job
		})
		got := regexp.MustCompile(`row\d+`).FindAllString(admin("GET", job+"/data", nil).Text, -1)
		if slices.Sort(got); len(got) != rows || len(slices.Compact(got)) != rows {
			t.Errorf("exported %d rows, want %d distinct ones", len(got), rows)
		}
	})
}
