package faults

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// fixtureModule05 is the code of the application "recent". Its schedule has the syntax of 0.5.
const fixtureModule05 = `import { mutation } from 'trellis'
export const closeYear = mutation({ cron: '0 0 L 12 *' }, () => null)`

// fixtureWrites05 extends fixtureWrites04 with the kinds of data that release 0.5 introduced.
var fixtureWrites05 = []fixtureRequest{
	{"root", "PUT", "{app}/boards/_settings", `{"rules":{"read":"members any (role = 'guest' and active = true)"}}`},
	{"app", "PUT", "{app}/boards/00000000-0000-4000-8000-000000000003", `{"members":[{"role":"guest","active":true}]}`},
	{"app", "PUT", "{app}/boards/00000000-0000-4000-8000-000000000004", `{"members":[{"role":"guest"},{"role":"host","active":true}]}`},
	{"root", "PUT", "{app}/cards/_settings", `{"references":{"board":{"collection":"boards"}},"rules":{"read":"readable(board)"},
		"search":["title"],"vectors":[{"property":"embedding","dimensions":3}],
		"schema":{"properties":{"due":{"type":"string","format":"date-time"}}}}`},
	{"app", "POST", "{app}/cards", `[
		{"board":"00000000-0000-4000-8000-000000000003","title":"C# over Wi-Fi","due":"2027-01-04T00:30:00+01:00","embedding":"fwAA"},
		{"board":"00000000-0000-4000-8000-000000000004","title":"C by cable","due":"2027-01-04T00:30:00Z","embedding":"QH8A"}]`},
	{"root", "POST", "/management/orgs/{org}/apps/{name}/imports", `{"collection":"items","format":"csv","size":100,"key":["name"]}`},

	// The new account and its connection count toward the application's userBytes.
	{"", "POST", "/{org}/closed/users", `{"username":"uma","password":"pw4uma-long"}`},
	{"tia", "POST", "/{org}/closed/users/me/following/users/me", ""},

	{"root", "POST", "/management/orgs/{org}/apps", `{"name":"recent","access":"owner"}`},
	{"root", "PUT", "/{org}/recent", `{"redirect_uris":["todo://account"]}`},
	{"root", "PUT", "/management/orgs/{org}/apps/recent/branding", `{"language":"de","links":{"user-password-reset":"todo://account"},
		"translations":{"fr":{"messages":{"signIn.title":"Se connecter"},
		"templates":{"user-password-reset":{"subject":"Mot de passe","text":"Bonjour ${user_name} : ${reset_url}"}}}}}`},
}

// fixtureReads05 extends fixtureReads04 in the same way.
var fixtureReads05 = []fixtureRequest{
	{caller: "bob", path: "{app}/boards"},
	{caller: "bob", path: "{app}/cards"},
	{caller: "app", path: "{app}/cards?ql=search('c# wifi', title)"},
	{caller: "app", path: "{app}/cards?ql=due < '2027-01-04T01:00:00+01:00'"},
	{caller: "app", path: "{app}/cards?ql=embedding near 'QH8A'"},
	{caller: "root", path: "{app}/boards/_settings"},
	{caller: "root", path: "{app}/cards/_settings"},
	{caller: "tia", path: "/{org}/closed/users/me/following"},
	{caller: "eve", path: "/management/orgs/{org}/apps/recent/branding"},
	{caller: "eve", path: "/management/orgs/{org}/apps/recent/functions/calls"},
}

// The resumable upload receives uploadStart before the upgrade, and uploadEnd after it.
const (
	uploadStart = "\x80before"
	uploadEnd   = "\x80after"
)

// addRelease05 writes the data that requires release 0.5, and adds the requests that read it.
func (s *upgradeFixture) addRelease05(ctx context.Context) error {
	s.reads = slices.Concat(s.reads, fixtureReads05)
	if err := s.doAll(ctx, fixtureWrites05); err != nil {
		return err
	}
	module, err := json.Marshal(map[string]string{"code": fixtureModule05})
	if err != nil {
		return err
	}
	deploy := fixtureRequest{"root", "PUT", "/management/orgs/{org}/apps/recent/functions", string(module)}
	if err := s.do(ctx, deploy, nil); err != nil {
		return err
	}
	return s.startUpload()
}

// startUpload creates a resumable upload, and sends its first part.
func (s *upgradeFixture) startUpload() error {
	location, err := s.sendTus(http.MethodPost, s.app.Path("clips", "_uploads"), "",
		fmt.Sprint("Upload-Length: ", len(uploadStart+uploadEnd)),
		"Upload-Metadata: entity "+base64.StdEncoding.EncodeToString([]byte("surf")))
	if err != nil {
		return err
	}
	address, err := url.Parse(location)
	if err != nil {
		return fmt.Errorf("parse location of upload: %w", err)
	}
	s.upload = address.RequestURI()
	return s.patchUpload(0, uploadStart)
}

// finishUpload sends the rest of the upload that the older version has started, if any, and
// checks the file.
func (s *upgradeFixture) finishUpload() error {
	if s.upload == "" {
		return nil
	}
	if err := s.patchUpload(len(uploadStart), uploadEnd); err != nil {
		return err
	}
	return compareFile(s.app.Target, s.app.Path("clips", "surf"), []byte(uploadStart+uploadEnd))
}

func (s *upgradeFixture) patchUpload(offset int, content string) error {
	_, err := s.sendTus(http.MethodPatch, s.upload, content, fmt.Sprint("Upload-Offset: ", offset), "Content-Type: application/offset+octet-stream")
	return err
}

// sendTus sends a user's request of the tus protocol, and returns the response's Location header.
func (s *upgradeFixture) sendTus(method, path, content string, headers ...string) (location string, err error) {
	conn := client.NewConn(s.app.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	headers = append(headers, s.callers["ann"], "Tus-Resumable: 1.0.0", fmt.Sprint("Content-Length: ", len(content)))
	head := client.AppendRequest(nil, method, path, s.app.Addr, "", nil, headers...)
	status, resp, err := conn.Do(append(head, content...))
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", method, path, err)
	}
	if status/100 != 2 {
		return "", fmt.Errorf("%s %s: unexpected status %d: %.300s", method, path, status, resp)
	}
	return conn.Header("Location"), nil
}
