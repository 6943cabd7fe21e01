package extensions_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestFullDiskAcceptsSignInsAndDeletes sends the requests of each tier at the lowest free space at
// which they must succeed.
func TestFullDiskAcceptsSignInsAndDeletes(t *testing.T) {
	t.Parallel()
	var free atomic.Uint64
	free.Store(1 << 40)
	disk, dir := storagetest.NewDisk(), t.TempDir()
	s, err := apitest.OpenWith(dir, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Node.Storage.FS = storagetest.WithFreeSpace(disk, &free)
		c.Node.SpaceInterval, c.Node.MarkerInterval = 20*time.Millisecond, 100*time.Millisecond
		dir = disk.PathJoin(c.Node.Storage.Dir, "state")
	}})
	if err != nil {
		t.Fatal(err)
	}
	setFree := func(mb uint64) {
		free.Store(mb << 20)
		waittest.Until(t, "the node has measured its disk", func() bool { return s.Node.DiskSpace().Free == mb<<20 })
	}
	defer func() {
		setFree(1 << 20)
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	// send returns the value of the first JSON string in the response that has the given name.
	send := func(status int, token, method, path, body, field string) string {
		t.Helper()
		a, err := s.Do(method, path, token, body)
		if err != nil || a.Status != status || status == 503 && !strings.Contains(a.Body, `"disk_full"`) {
			t.Errorf("%s %s: got %d %.300s (%v), want %d", method, path, a.Status, a.Body, err, status)
		}
		var value string
		if _, rest, ok := strings.Cut(a.Body, `"`+field+`":`); ok {
			_ = json.NewDecoder(strings.NewReader(rest)).Decode(&value)
		}
		return value
	}
	signIn := func(status int, prefix, name, password, field string) string {
		t.Helper()
		return send(status, "", "POST", prefix+"/token", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, name, password), field)
	}
	const app, managed, password = "/acme/sandbox", "/management/orgs/acme/apps/sandbox", "correct horse 1"
	admin := func(status int, method, path, body string) string {
		t.Helper()
		return send(status, s.Admin, method, path, body, "uuid")
	}
	for _, name := range []string{"ann", "bob", "cy"} {
		admin(200, "POST", app+"/users", fmt.Sprintf(`{"username":%q,"password":%q}`, name, password))
	}
	admin(200, "POST", app+"/items", `[{"name":"a"},{"name":"b"},{"name":"c"},{"name":"d"},{"name":"e"}]`)
	admin(200, "POST", app+"/users/ann/likes/items/a", "")
	admin(200, "POST", app+"/pics", `{"name":"p"}`)
	if status, _, text := (&apitest.Rest{T: t, Server: s, Token: s.Admin}).Exchange("PUT", app+"/pics/p", strings.Repeat("x", 4*63<<10), "Content-Type", "image/jpeg"); status != 200 {
		t.Fatalf("upload: %d %s", status, text)
	}
	hasChunks := func() bool {
		names, _ := disk.List(dir)
		return slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, ".blob") })
	}
	admin(200, "POST", app+"/groups", `{"path":"staff"}`)
	admin(200, "POST", "/management/orgs/acme/apps", `{"name":"old"}`)
	key := send(200, s.Admin, "POST", managed+"/keys", `{"name":"ci","fullAccess":true}`, "id")
	bob := signIn(200, app, "bob", password, "access_token")
	secret := send(200, bob, "POST", app+"/users/me/_mfa", fmt.Sprintf(`{"password":%q}`, password), "secret")
	send(200, bob, "PUT", app+"/users/me/_mfa", fmt.Sprintf(`{"mfa_code":%q}`, resttest.OneTimeCode(t, secret, 0)), "")
	admin(200, "POST", app+"/roles", `{"name":"brief","inactivity":1}`)
	admin(200, "POST", app+"/roles/brief/permissions", `{"permission":"get:/items"}`)
	admin(200, "POST", app+"/roles/brief/users/cy", "")
	cy := signIn(200, app, "cy", password, "access_token")
	admin(200, "POST", app+"/notifiers", `{"name":"n","provider":"noop"}`)
	notification := app + "/notifications/" + admin(200, "POST", app+"/users/ann/notifications", `{"payloads":{"n":"hello"},"deliver":4000000000000}`)
	upload := admin(200, "POST", managed+"/imports", `{"collection":"rows","format":"csv","size":4}`)

	setFree(256) // half of the reserve
	admin(503, "POST", app+"/items", `{"name":"f"}`)
	admin(503, "PUT", app+"/items/a", `{"n":1}`)
	send(503, cy, "PUT", app+"/users/me", `{"notes":"more data"}`, "")
	admin(503, "POST", app+"/users", `{"username":"dee"}`)
	admin(503, "POST", app+"/_batch", `{"operations":[{"method":"DELETE","path":"/items/b"},{"method":"POST","path":"/items","body":{"n":1}}]}`)
	challenge := signIn(403, app, "bob", password, "mfa_token")
	send(200, "", "POST", app+"/token", fmt.Sprintf(`{"grant_type":"mfa","mfa_token":%q,"mfa_code":%q}`, challenge, resttest.OneTimeCode(t, secret, 1)), "")
	ann := signIn(200, app, "ann", password, "access_token")
	send(200, ann, "PUT", app+"/users/ann/password", fmt.Sprintf(`{"oldpassword":%q,"newpassword":"correct horse 2"}`, password), "")

	setFree(128) // a quarter of the reserve
	signIn(503, app, "cy", password, "")
	send(200, cy, "GET", app+"/items", "", "") // The role's idle timeout makes this read propose a command.
	admin(200, "DELETE", notification, "")
	admin(200, "DELETE", managed+"/tasks/"+upload, "")
	root := signIn(200, "/management", apitest.SuperuserName, apitest.SuperuserPassword, "access_token")
	admin(200, "PUT", app+"/users/ann/revoketokens", "")
	send(401, ann, "GET", app+"/users/me", "", "")
	admin(200, "DELETE", app+"/users/bob/_sessions/"+send(200, s.Admin, "GET", app+"/users/bob/_sessions", "", "id"), "")
	admin(200, "PUT", app+"/users/cy", `{"disabled":true}`)
	admin(200, "POST", app+"/users/cy/deactivate", "")
	admin(200, "DELETE", managed+"/keys/"+key, "")
	admin(200, "POST", managed+"/credentials", "")
	admin(200, "PUT", managed+"/ratelimits", `{"all":1000}`)
	admin(200, "POST", app+"/roles/default/permissions", `{"permission":"get:/items"}`)
	waittest.Until(t, "the file is flushed", hasChunks)
	admin(200, "DELETE", app+"/pics/p/data", "")
	waittest.Until(t, "the file's space is freed", func() bool { return !hasChunks() })
	admin(200, "DELETE", app+"/users/ann/likes/items/a", "")
	admin(200, "DELETE", app+"/items/a", "")
	admin(200, "DELETE", app+"/items?ql=name%3D'b'", "")
	admin(200, "POST", app+"/_batch", `{"operations":[{"method":"DELETE","path":"/items/c"}]}`)
	admin(200, "DELETE", app+"/groups/staff", "")
	admin(200, "DELETE", app+"/users/bob", "")
	admin(200, "POST", app+"/items/_clear", "")
	waittest.Until(t, "the collection is empty", func() bool { return admin(200, "GET", app+"/items", "") == "" })

	const purge = "/management/orgs/acme/apps/old?confirm_application_identifier=old&purge=true"
	admin(401, "DELETE", purge, "")
	send(200, root, "DELETE", purge, "", "")
	waittest.Until(t, "the purge is in the audit log", func() bool {
		a, err := s.Do("GET", "/management/orgs/acme/audit", root, "")
		return err == nil && strings.Contains(a.Body, "purge=true")
	})
	waittest.Until(t, "the application is purged", func() bool {
		list, err := s.Node.Tasks(t.Context())
		return err == nil && !strings.Contains(fmt.Sprint(list), "purge-application")
	})

	setFree(127)
	admin(503, "DELETE", app+"/users/ann", "")
	admin(200, "GET", app+"/users/ann", "")
	setFree(512)
	admin(200, "POST", app+"/items", `{"name":"f"}`)
}
