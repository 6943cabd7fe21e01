package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Release 0.3 could store an array in a unique key. It must neither fail the reads of all users,
// nor reveal what it blocks.
func TestEntityThatIsExemptFromAKeyDeniesOnlyItsMatches(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const app = "/acme/shop"
	send := func(token, method, path string, body any) apitest.Result {
		t.Helper()
		return w.OK(apitest.Call{Method: method, Path: app + path, Token: token, Body: body})
	}
	blocker := send(w.Acme.User, "GET", "/users/me", nil).Str("entities", 0, "uuid")
	blocked, other := entity.NewID().String(), entity.NewID().String()
	send(w.Acme.Owner, "POST", "/users", apitest.Object{"username": "cy", "password": apitest.Password})
	cy := w.OK(resttest.PasswordGrant(app+"/token", "cy", apitest.Password, "")).Str("access_token")
	send(w.Acme.Owner, "PUT", "/blocks/_settings", `{"unique":[["blocker","blocked"]]}`)
	send(w.Acme.Owner, "PUT", "/posts/_settings", `{"rules":{"read":"author not in (select blocked from blocks where blocker = ${user})"}}`)
	send(w.Acme.Owner, "POST", "/posts", []apitest.Object{{"name": "hidden", "author": blocked}, {"name": "shown", "author": other}})
	shop, err := w.Directory.Application(t.Context(), "acme", "shop")
	if err != nil {
		t.Fatal(err)
	}
	block := command.NewEntity{ID: entity.NewID(), Created: 1, JSON: fmt.Appendf(nil, `{"blocker":%q,"blocked":[%q]}`, blocker, blocked)}
	restore := command.ImportEntities{Rules: command.Rules{Collection: "blocks", Type: "block"}, Restore: true, Items: []command.ImportItem{{NewEntity: block}}}
	if _, err := cluster.Do(t.Context(), w.Node, command.Unrestricted(), shop.Number, restore); err != nil {
		t.Fatal(err)
	}

	for _, path := range []string{"/posts", "/posts?ql=author=" + blocked, "/posts?ql=order+by+name", "/posts/_changes"} {
		if text := send(w.Acme.User, "GET", path, nil).Text; strings.Contains(text, "hidden") || strings.Contains(text, "shown") == strings.Contains(path, "author") {
			t.Errorf("%s for the blocker: %s", path, text)
		}
		if text := send(cy, "GET", path, nil).Text; !strings.Contains(text, "hidden") {
			t.Errorf("%s for another user: %s", path, text)
		}
	}
	position := send(w.Acme.User, "GET", "/posts/_changes", nil).Str("position")
	send(w.Acme.Owner, "DELETE", "/blocks/"+block.ID.String(), nil)
	if text := send(w.Acme.User, "GET", "/posts/_changes?since="+position, nil).Text; !strings.Contains(text, "hidden") {
		t.Errorf("changes after the deletion of the block: %s", text)
	}
}
