package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	oldKey = "the old key, with at least 32 characters"
	newKey = "the new key, with at least 32 characters"
)

func startWithKeys(t *testing.T, dir string, keys ...string) *apitest.World {
	t.Helper()
	return apitest.NewEmptyWorldWith(t, dir, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Exposed = true
		for _, key := range keys {
			c.Directory.Keys = append(c.Directory.Keys, []byte(key))
		}
	}})
}

// storeFile creates the organization acme and the file that [issueSigned] needs.
func storeFile(w *apitest.World) {
	w.T.Helper()
	w.NewOrg("acme")
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/items", Body: `{"name":"a"}`})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox/items/a", Type: "application/octet-stream", Body: "content"})
}

func requestEmailCode(w *apitest.World) (token, code string) {
	w.T.Helper()
	token = w.OK(apitest.Call{Method: "POST", Path: "/management/_emailcode", Body: `{"email":"acme@example.org"}`}).Str("data", "email_token")
	text := w.Emails.Take(w.T, "admin-sign-in-code", "acme@example.org").Text
	return token, regexp.MustCompile(`code is (\w+)`).FindStringSubmatch(text)[1]
}

// waitForEmailTasks waits until the server has recorded the delivery of every email. A restart
// before that sends the email again, and [requestEmailCode] would return its outdated code.
func waitForEmailTasks(w *apitest.World) {
	w.T.Helper()
	list := apitest.Call{Path: "/system/tasks", Basic: apitest.SuperuserName + ":" + apitest.SuperuserPassword}
	waittest.Until(w.T, "all emails are delivered", func() bool {
		return !strings.Contains(w.OK(list).Text, strconv.Quote(entity.TaskEmail))
	})
}

func emailCodeGrant(token, code string) apitest.Call {
	return apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "email_code", "email_token": token, "code": code}}
}

// issueSigned returns requests that use values that the server has signed but not stored.
func issueSigned(w *apitest.World) []apitest.Call {
	w.T.Helper()
	return []apitest.Call{
		{Path: "/acme/sandbox" + w.OK(apitest.Call{Path: "/acme/sandbox/items/_fileurls?entity=a"}).Str("files", 0, "path")},
		emailCodeGrant(requestEmailCode(w)),
		openResetForm(w),
	}
}

// openResetForm loads a hosted form, and returns the request with which a browser would submit it.
func openResetForm(w *apitest.World) apitest.Call {
	w.T.Helper()
	const resetPath = "/management/users/resetpw"
	form := w.OK(apitest.Call{Path: resetPath})
	cookie, _, _ := strings.Cut(form.Header.Get("Set-Cookie"), ";")
	formToken := regexp.MustCompile(`name="form_token" value="([^"]+)"`).FindStringSubmatch(form.Text)[1]
	return apitest.Call{
		Method: "POST", Path: resetPath, Type: "application/x-www-form-urlencoded",
		Header: map[string]string{"Cookie": cookie, "Origin": "null", "Accept": "text/html"},
		Body:   apitest.Form("email", "unknown@example.org", "form_token", formToken),
	}
}

func wantAccepted(w *apitest.World, want bool, calls ...apitest.Call) {
	w.T.Helper()
	for _, c := range calls {
		a := w.Request(c)
		if got := a.Status == 200 && !strings.Contains(a.Text, "form has expired"); got != want {
			w.T.Errorf("%s: accepted = %v, want %v (%s)", c.Path, got, want, a.Error())
		}
	}
}

func TestRestoredCopyCannotSignForTheOriginal(t *testing.T) {
	t.Setenv("TRELLIS_SUPERUSER_NAME", apitest.SuperuserName)
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", apitest.SuperuserPassword)
	for _, keys := range [][]string{nil, {oldKey}} {
		original := startWithKeys(t, t.TempDir(), keys...)
		storeFile(original)
		file, dir := filepath.Join(t.TempDir(), "backup.tar"), filepath.Join(t.TempDir(), "copy")
		const warning = "backups reveal client secrets"
		atStartup := strings.Contains(original.Log.String(), warning)
		out, err := execute(t, "backup", "--url", original.URL, "--out", file)
		if want := keys == nil; err != nil || atStartup != want || strings.Contains(out, warning) != want {
			t.Errorf("%d keys: warning at startup = %v; backup: %v %s", len(keys), atStartup, err, out)
		}
		if out, err := execute(t, "restore", "--from", file, "--data-dir", dir); err != nil {
			t.Fatal(err, out)
		}
		stolen := startWithKeys(t, dir)
		stolen.OK(apitest.Call{Method: "PUT", Path: "/system/cluster/resume", Basic: apitest.SuperuserName + ":" + apitest.SuperuserPassword})
		forged := issueSigned(stolen)
		// Any client can obtain a genuine email_token, so the code itself must also differ.
		token, _ := requestEmailCode(original)
		_, code := requestEmailCode(stolen)
		wantAccepted(original, false, append(forged, emailCodeGrant(token, code))...)
		wantAccepted(stolen, true, forged...)
	}
}

func TestSignedValuesAreValidWhileTheirKeyIsConfigured(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	w := startWithKeys(t, dir)
	storeFile(w)
	if info, err := os.Stat(filepath.Join(dir, "signing-key")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("generated key file: %v, %v", info, err)
	}
	for _, step := range []struct {
		keys     []string
		accepted bool // whether the values of the previous step are still valid
	}{
		{nil, true},
		{[]string{oldKey}, false},
		{[]string{newKey, oldKey}, true},
		{[]string{newKey}, true},
		{[]string{oldKey}, false},
	} {
		signed := issueSigned(w)
		waitForEmailTasks(w)
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		t.Logf("keys: %q", step.keys)
		w = startWithKeys(t, dir, step.keys...)
		wantAccepted(w, step.accepted, signed...)
	}
}
