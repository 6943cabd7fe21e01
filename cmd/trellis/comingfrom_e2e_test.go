//go:build e2e

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestMigrationGuideCommands runs the commands in docs/guides/migration.md on an export from each
// source system. Repeating an import must change nothing, even with unusual names and values. A
// legacy (non-bcrypt) Usergrid password hash must be upgraded at the first sign-in.
func TestMigrationGuideCommands(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, from := range map[string]string{"usergrid-export": "testdata/usergrid/management", "parse-export": "../trellis-import/testdata/parse/mongo", "parse-odd": "../trellis-import/testdata/parse/odd"} {
		if err := os.CopyFS(filepath.Join(dir, name), os.DirFS(from)); err != nil {
			t.Fatal(err)
		}
	}
	createPocketBase(t, filepath.Join(dir, "pb_data"), "../trellis-import/testdata/pocketbase/data.sql")
	createPocketBase(t, filepath.Join(dir, "pb_odd"), "../trellis-import/testdata/pocketbase/odd.sql")
	url := startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword)
	request := func(method, path, body string) (int, string) {
		t.Helper()
		req, err := http.NewRequest(method, url+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("superuser", clusterPassword)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, string(text)
	}
	request("POST", "/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`)
	for _, app := range []string{"shop", "blog", "game", "salted", "odd-parse", "odd-pocketbase"} {
		if status, body := request("POST", "/management/orgs/acme/apps", `{"name":"`+app+`"}`); status != 200 {
			t.Fatal(body)
		}
	}
	env := []string{"PATH=" + binDir + string(os.PathListSeparator) + os.Getenv("PATH"), "TRELLIS_URL=" + url, "TRELLIS_SUPERUSER_PASSWORD=" + clusterPassword}
	steps := 0
	for _, system := range []string{"Usergrid", "PocketBase", "Parse"} {
		list := parseSteps(t, "docs/guides/migration.md", system)
		steps += len(list)
		runSteps(t, list, url, dir, env...)
	}
	if steps < 7 {
		t.Errorf("the document has %d steps", steps)
	}

	var again []step
	for _, args := range []string{
		"usergrid --app shop usergrid-export", "pocketbase --app blog pb_data", "parse --app game parse-export",
		"parse --app odd-parse parse-odd", "pocketbase --app odd-pocketbase pb_odd",
	} {
		app := strings.Fields(args)[2]
		imported := `trellis import --org acme --credentials --from ` + args + ` 2>&1 | sed -n 's/^imported \([0-9]*\) .*; \([0-9]*\) lines failed$/\1 new, \2 failed/p'`
		exported := `trellis export --org acme --credentials --app ` + app + ` -o - 2>/dev/null | grep -v '^{"kind":"\(header\|end\)"' >` + app
		again = append(again, step{command: imported + " >/dev/null; " + exported + ".1"}, step{imported, "0 new, 0 failed"},
			step{exported + ".2; grep -c entity " + app + ".1 >/dev/null && cmp " + app + ".1 " + app + ".2 && echo same", "same"})
	}
	runSteps(t, again, url, dir, env...)

	salted := []step{{command: "trellis import --from usergrid --org acme --app salted --credentials --password-salt pepper usergrid-export/acme/shop.*.json 2>/dev/null"}}
	runSteps(t, salted, url, dir, env...)
	for i, steps := range []string{"sha-1", "bcrypt"} {
		var kept struct {
			Credentials struct {
				CryptoChain []string `json:"cryptoChain"`
			} `json:"credentials"`
		}
		_, body := request("GET", "/acme/salted/users/bob/credentials", "")
		if err := json.Unmarshal([]byte(body), &kept); err != nil || fmt.Sprint(kept.Credentials.CryptoChain) != "["+steps+"]" {
			t.Errorf("iteration %d: unexpected credentials: %v %s", i, err, body)
		}
		for password, want := range map[string]int{"rainy-day-2": 200, "rainy-day-3": 400} {
			if status, body := request("POST", "/acme/salted/token", `{"grant_type":"password","username":"bob","password":"`+password+`"}`); status != want {
				t.Errorf("with %s: %d %s", password, status, body)
			}
		}
	}
}
