package usergrid_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/management"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	deleteAcme  = "/management/orgs/acme?confirm_organization_identifier=acme"
	restoreAcme = "/management/orgs/acme/restore"
)

func TestDeleteAndRestoreOrganization(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	owner := w.Acme.Owner
	w.OK(apitest.Call{Method: "DELETE", Path: "/management/orgs/acme/apps/sandbox?confirm_application_identifier=sandbox", Token: owner})
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/users/otherowner", Token: owner})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "DELETE", Path: "/management/orgs/acme?confirm_organization_identifier=other", Token: owner})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "DELETE", Path: deleteAcme, Token: w.Other.Owner})
	w.OK(apitest.Call{Method: "DELETE", Path: deleteAcme, Token: owner})

	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/management/orgs/acme", Token: owner})
	for _, path := range []string{"/acme/shop/users", "/" + w.Acme.AppID + "/users"} {
		w.Rejected("404 organization_application_not_found", apitest.Call{Path: path, Token: w.Super})
	}
	for _, token := range []string{w.Acme.ClientToken, w.Acme.AppToken, w.Acme.User} {
		w.Rejected("401 auth_bad_access_token", apitest.Call{Method: "POST", Path: restoreAcme, Token: token})
	}
	for _, client := range []string{w.Acme.Client, w.Acme.App} {
		w.Rejected("401 auth_invalid_credentials", apitest.Call{Path: "/management/token?grant_type=client_credentials", Basic: client})
	}
	for _, list := range []apitest.Call{
		{Path: "/management/orgs", Token: w.Super}, {Path: "/apps", Token: w.Super}, {Path: "/management/me", Token: w.Super},
		{Path: "/management/me", Token: owner}, {Path: "/management/users/me/orgs", Token: owner},
		{Path: "/management/users/me/orgs?invited=true", Token: w.Other.Owner}, {Path: "/management/users/me/orgs?deleted=true", Token: w.Other.Owner},
	} {
		if a := w.OK(list); strings.Contains(a.Text, w.Acme.ID) || strings.Contains(a.Text, w.Acme.AppID) {
			t.Errorf("%s lists the deleted organization: %s", list.Path, a.Text)
		}
	}
	for _, list := range []apitest.Call{{Path: "/management/orgs?deleted=true&limit=1", Token: w.Super}, {Path: "/management/users/me/orgs?deleted=true", Token: owner}} {
		if a := w.OK(list); !strings.Contains(a.Text, w.Acme.ID) || strings.Contains(a.Text, w.Other.ID) {
			t.Errorf("%s: %s", list.Path, a.Text)
		}
	}
	w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "POST", Path: "/management/users/me/orgs", Token: w.Other.Owner, Body: apitest.Object{"organization": "acme"}})

	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: restoreAcme, Token: w.Other.Owner})
	w.OK(apitest.Call{Method: "POST", Path: restoreAcme, Token: owner})
	for _, token := range []string{owner, w.Acme.AppToken, w.Acme.User} {
		w.Usable(token, "/acme/shop/users/lee")
	}
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/management/orgs/acme", Token: w.Acme.ClientToken})
	// The sandbox application was deleted separately, so restoring the organization does not
	// restore it.
	w.Rejected("404 organization_application_not_found", apitest.Call{Path: "/acme/sandbox/items"})
	if a := w.OK(apitest.Call{Path: "/system/tasks", Token: w.Super}); strings.Contains(a.Text, entity.TaskPurgeOrganization) {
		t.Errorf("the purge is still scheduled: %s", a.Text)
	}

	// If the superuser deletes the organization with a restore password, members need that password
	// to restore it.
	w.OK(apitest.Call{Method: "DELETE", Path: deleteAcme + "&restore_password=sesame", Token: w.Super})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: restoreAcme, Token: owner})
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/" + w.Acme.ID + "/restore?restore_password=sesame", Token: owner})
}

func TestPurgeOrganization(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Management.PurgeAfter = 0 }})
	ctx := context.Background()
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/users/otherowner", Token: w.Acme.Owner})
	w.OK(apitest.Call{Method: "DELETE", Path: deleteAcme, Token: w.Acme.ClientToken})
	if a := w.Request(apitest.Call{Method: "POST", Path: restoreAcme, Token: w.Super}); a.Status == 200 {
		t.Fatal("restored after the grace period")
	}
	waittest.Until(t, "the purge has finished", func() bool {
		return !strings.Contains(w.OK(apitest.Call{Path: "/system/tasks", Token: w.Super}).Text, "purge-")
	})
	v, err := w.Node.View(ctx, entity.Management)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{w.Acme.ID, w.Acme.AppID} {
		id, _ := entity.ParseID(text)
		if _, found, err := storage.LocateID(v, entity.Management, id); found || err != nil {
			t.Errorf("record %s remains: %v", id, err)
		}
	}
	report, err := verify.Partition(ctx, v)
	if err := errors.Join(err, v.Close()); err != nil || len(report.Problems) > 0 {
		t.Fatal(err, report.Problems)
	}
	w.Usable(w.Other.User, "/other/shop/users/lee")

	// The name can be reused, and former members and clients have no access to the new
	// organization.
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/me/orgs", Token: w.Other.Owner, Body: apitest.Object{"organization": "acme"}})
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/management/orgs/acme", Token: w.Acme.Owner})
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/management/orgs/acme", Token: w.Acme.ClientToken})
}

func TestServerStartsAfterTestAccountIsDeleted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	account := management.TestAccount{Enabled: true, Organization: "acme", Application: "shop", Username: "test", Name: "Test", Email: "test@example.org", Password: apitest.Password}
	for _, name := range []string{"delete and purge", "recreate and delete", "skip"} {
		t.Run(name, func(t *testing.T) {
			w := apitest.NewEmptyWorldWith(t, dir, apitest.Options{Config: func(c *server.Config) {
				if c.TestAccount = account; name == "delete and purge" {
					c.Management.PurgeAfter = 0
				}
			}})
			token := w.Login("test", apitest.Password)
			if name != "skip" {
				w.OK(apitest.Call{Method: "DELETE", Path: deleteAcme, Token: token})
			}
			if name == "delete and purge" {
				super := apitest.SuperuserName + ":" + apitest.SuperuserPassword
				waittest.Until(t, "the purge has finished", func() bool {
					return !strings.Contains(w.OK(apitest.Call{Path: "/system/tasks", Basic: super}).Text, "purge-")
				})
			} else if a := w.OK(apitest.Call{Path: "/management/users/me/orgs?deleted=true", Token: token}); a.Get("data", "acme") == nil {
				t.Error(a.Text)
			}
		})
	}
}
