package routes_test

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

// TestAccessOnThreeNodes verifies that the access matrix is the same on every node.
func TestAccessOnThreeNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("checks the access matrix on three nodes")
	}
	t.Parallel()
	w := apitest.NewClusterWorld(t)
	testMatrix(t, w, callers(w))
}

// TestEveryNodeManagesEveryApplication uses a five-node cluster to verify that a node can manage an
// application without hosting one of its replicas.
func TestEveryNodeManagesEveryApplication(t *testing.T) {
	if testing.Short() {
		t.Skip("sends a request for each management route to each of three nodes")
	}
	t.Parallel()
	cluster := apitest.StartCluster(t, func(c *server.Config) { c.Node.Replication = 1 })
	org, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	app, err := org.Directory.Application(t.Context(), "org1", "sandbox")
	if err != nil {
		t.Fatal(err)
	}
	signed, err := org.Do("POST", "/management/token", "", `{"grant_type":"password","username":"`+apitest.SuperuserName+`","password":"`+apitest.SuperuserPassword+`"}`)
	token, _ := signed.Fields["access_token"].(string)
	if err != nil || token == "" {
		t.Fatal(err, signed.Body)
	}
	changesCluster := regexp.MustCompile(`^/system/(cluster|backup|files)`)
	known, others := strings.NewReplacer("{org}", "org1", "{app}", "sandbox", "{collection}", "items"), regexp.MustCompile(`\{\w+\}`)
	for _, r := range org.Routes() {
		if changesCluster.MatchString(r.Path) {
			continue
		}
		if !strings.HasPrefix(r.Path, "/management/orgs/{org}/") && !strings.HasPrefix(r.Path, "/system/") {
			continue
		}
		path := others.ReplaceAllString(known.Replace(r.Path), app.ID.String())
		for i, s := range cluster.Servers {
			body := map[string]string{
				"apps": fmt.Sprintf(`{"name":"new%d"}`, i), "access": `{"access":"owner"}`, "ratelimits": `{"user":1000}`,
				"webhooks": `{"url":"https://localhost/hook","collection":"items"}`,
			}[path[strings.LastIndexByte(path, '/')+1:]]
			if r.Method == http.MethodGet {
				body = ""
			}
			if a, err := s.Do(r.Method, path+"?confirmApplicationName=sandbox", token, body); err != nil || a.Code() == "not_here" || a.Status == 401 {
				t.Errorf("node %d: %s %s: %v %s", i, r.Method, r.Path, err, a.Body)
			}
		}
	}
}
