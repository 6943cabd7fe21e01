package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestSecretsAreSealedOnDisk verifies that the files of a stopped node do not contain a client
// secret in plaintext. It then rotates the encryption key by restarting the node with a new key
// listed before the old one.
func TestSecretsAreSealedOnDisk(t *testing.T) {
	t.Parallel()
	dir, keys := t.TempDir(), filepath.Join(t.TempDir(), "keys")
	older, newer := "an older key that only the test knows", "a newer key that only the test knows"
	write := func(lines ...string) {
		if err := os.WriteFile(keys, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	environment := []string{"TRELLIS_SUPERUSER_PASSWORD=pw4super", "TRELLIS_SECRET_KEY_FILE=" + keys}
	credentials := func(p *process) (id, secret string) {
		req, err := http.NewRequest("GET", p.url+"/management/orgs/acme/credentials", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("superuser", "pw4super")
		var a struct {
			Credentials struct {
				ID     string `json:"client_id"`
				Secret string `json:"client_secret"`
			} `json:"credentials"`
		}
		decode(t, req, &a)
		return a.Credentials.ID, a.Credentials.Secret
	}
	write(older)
	p := launch(t, dir, environment...)
	body := `{"organization":"acme","username":"dana","email":"dana@example.org","password":"pw4dana"}`
	req, err := http.NewRequest("POST", p.url+"/management/orgs", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	decode(t, req, nil)
	id, secret := credentials(p)
	if len(secret) != 31 {
		t.Fatalf("client secret %q", secret)
	}
	if err := p.stop(syscall.SIGTERM); err != nil {
		t.Fatalf("stop: %v\n%s", err, p.out)
	}
	for _, hidden := range []string{secret, secret[4:], "pw4super", "pw4dana", older} {
		if file := findFileContaining(t, dir, hidden); file != "" {
			t.Errorf("found %q in %s", hidden, file)
		}
	}
	if file := findFileContaining(t, dir, "dana@example.org"); file == "" {
		t.Error("the search is broken: it does not find a plaintext email address either")
	}
	write(newer, older)
	p = launch(t, dir, environment...)
	if again, same := credentials(p); again != id || same != secret {
		t.Errorf("with another key: %q, %q; before: %q, %q", again, same, id, secret)
	}
	req, err = http.NewRequest("POST", p.url+"/management/token", strings.NewReader(`{"grant_type":"client_credentials","client_id":"`+id+`","client_secret":"`+secret+`"}`))
	if err != nil {
		t.Fatal(err)
	}
	decode(t, req, nil)
	if strings.Contains(p.out.String(), secret) {
		t.Error("the log contains the secret")
	}
}

// decode sends a request that must succeed, and decodes the JSON response.
func decode(t *testing.T, req *http.Request, into any) {
	t.Helper()
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(res.Body)
	if err := errors.Join(err, res.Body.Close()); err != nil {
		t.Fatal(err)
	}
	if res.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %d %s", req.Method, req.URL.Path, res.StatusCode, text)
	}
	if into != nil {
		if err := json.Unmarshal(text, into); err != nil {
			t.Fatal(err)
		}
	}
}

// findFileContaining returns the name of a file under dir that contains text, or "" if no file
// does.
func findFileContaining(t *testing.T, dir, text string) (name string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || name != "" {
			return err
		}
		b, err := os.ReadFile(path)
		if bytes.Contains(b, []byte(text)) {
			name = path
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return name
}
