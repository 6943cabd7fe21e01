package main

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// sandboxClient returns a function that sends requests to the application named "sandbox" through
// node i, retrying while the cluster has no quorum.
func (c *testCluster) sandboxClient(i int) apitest.Do {
	return func(method, path, body string) (apitest.Response, error) {
		return c.requestWithAuth(i, method, "/acme/sandbox"+path, "", body), nil
	}
}

// TestQueriesThroughEveryNode verifies that every node returns the same query results, the same
// pages and the same connected entities. It also verifies that a cursor from one node is valid on
// another.
func TestQueriesThroughEveryNode(t *testing.T) {
	t.Parallel()
	c := startTestCluster(t)
	c.createOrganization(http.DefaultClient)
	if err := apitest.PutBooks(c.sandboxClient(1)); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		t.Run(fmt.Sprintf("node %d", i+1), func(t *testing.T) {
			apitest.WorkedExamples(t, "../../query/testdata/examples", c.sandboxClient(i))
		})
	}
	ql := url.QueryEscape("year > 0 order by price desc, title")
	var got []string
	cursor := ""
	for i := 0; i == 0 || cursor != ""; i++ {
		a, err := c.sandboxClient(i%3)("GET", "/books?limit=2&ql="+ql+"&cursor="+cursor, "")
		if err != nil || a.Status != 200 {
			t.Fatalf("page %d: %v %d %s", i, err, a.Status, a.Body)
		}
		for _, e := range a.Entities() {
			got = append(got, fmt.Sprint(e["name"]))
		}
		cursor = a.Cursor()
	}
	if walk := strings.Join(got, " "); walk != "b1 b4 b7 b3 b2 b6 b8 b5" {
		t.Errorf("paginating across nodes returned %s", walk)
	}
	for i := range 3 {
		target := fmt.Sprintf("/books/b1/likes/books/b%d", i+2)
		if a, err := c.sandboxClient(i)("POST", target, ""); err != nil || a.Status != 200 {
			t.Fatalf("POST %s: %v %d %s", target, err, a.Status, a.Body)
		}
		a, err := c.sandboxClient((i+1)%3)("GET", "/books/b1/likes", "")
		if err != nil || len(a.Entities()) != i+1 || a.Entities()[0]["name"] != fmt.Sprintf("b%d", i+2) {
			t.Errorf("right after POST %s: %v %s", target, err, a.Body)
		}
	}
}
