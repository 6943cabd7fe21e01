package measure

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const (
	fakeItems  = 1000
	fakeOwners = 2
)

// fakePeer serves the requests of [postgresItems] from memory, with at most one defect.
type fakePeer struct {
	defect string

	mu      sync.Mutex
	prices  map[int]float64
	created map[int]bool
}

func fakeToken(user int) string { return fmt.Sprint(user, ".signature") }

func (p *fakePeer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	status, items := p.handle(r)
	w.WriteHeader(status)
	for _, n := range items {
		item := appendItem(nil, itemJSON, n)
		item = bytes.Replace(item, []byte(`"price":`), fmt.Appendf(nil, `"price":%g,"listPrice":`, p.prices[n]), 1)
		if p.defect == "omits a property" {
			item = bytes.Replace(item, []byte(`"note"`), []byte(`"other"`), 1)
		}
		w.Write(item)
	}
}

func (p *fakePeer) handle(r *http.Request) (status int, items []int) {
	token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	user, signature, _ := strings.Cut(token, ".")
	if token != "" && signature != "signature" && p.defect != "ignores signatures" {
		return http.StatusUnauthorized, nil
	}
	operation := map[string]string{"0": "get", "1": "query", "2": "page", "3": "update", "4": "create"}[r.URL.RawQuery]
	allows := func(owner string) bool {
		return user == owner || (token == "" && p.defect == "guests "+operation) || (token != "" && p.defect == "users "+operation)
	}
	denies := func(n int) bool { return !allows(strconv.Itoa(n / itemCategories % fakeOwners)) }
	n, _ := strconv.Atoi(strings.TrimPrefix(r.URL.Path[1:], "cat-"))
	var body struct {
		Seq   int
		Price float64
		Owner string
	}
	json.NewDecoder(r.Body).Decode(&body)
	switch operation {
	case "query", "page":
		return http.StatusOK, p.list(operation, n, denies)
	case "create":
		if p.created[body.Seq] {
			return http.StatusConflict, nil
		}
		p.created[body.Seq] = allows(body.Owner) || p.defect == "stores rejected creates"
		if !allows(body.Owner) {
			return http.StatusForbidden, nil
		}
		return http.StatusOK, []int{body.Seq}
	case "update":
		if !denies(n) || p.defect == "stores rejected updates" {
			p.prices[n] = body.Price
		}
	}
	switch {
	case !denies(n):
		return http.StatusOK, []int{n}
	case p.defect == "fails instead of denying":
		return http.StatusInternalServerError, nil
	}
	return http.StatusNotFound, nil
}

func (p *fakePeer) list(operation string, param int, denies func(n int) bool) (items []int) {
	for n := range fakeItems {
		matches := (operation == "page" && n >= param) || (operation == "query" && n%itemCategories == param)
		if matches && !denies(n) {
			items = append(items, n)
		}
	}
	if operation == "page" {
		return items[:min(itemPage, len(items))]
	}
	if p.defect != "does not sort" {
		slices.SortFunc(items, func(a, b int) int { return cmp.Compare(itemScore(b), itemScore(a)) })
	}
	return items[:min(itemQueryLimit, len(items))]
}

func TestVerificationRejectsPeersWithWrongRowsOrWithoutTheRule(t *testing.T) {
	stored := make([]storedEntity, fakeItems)
	for n := range stored {
		stored[n].UUID = strconv.Itoa(n)
	}
	users := []itemUser{{"0", fakeToken(0)}, {"1", fakeToken(1)}}
	for defect, want := range map[string]string{
		"none":                     "<nil>",
		"does not sort":            "query: response has seq",
		"omits a property":         "get: response is missing the note",
		"users get":                "for another user: get: got status 200",
		"users query":              "query: response has seq",
		"users page":               "page: response has seq",
		"users update":             "for another user: update: got status 200",
		"users create":             "for another user: create: got status 200",
		"guests get":               "for a guest: get: got status 200",
		"guests query":             "for a guest: list: response has seq",
		"guests page":              "for a guest: list: response has seq",
		"guests update":            "for a guest: update: got status 200",
		"guests create":            "for a guest: create: got status 200",
		"ignores signatures":       "for a forged token: get: got status 200",
		"stores rejected updates":  "get after a rejected update",
		"stores rejected creates":  "after a rejected create: got status 409",
		"fails instead of denying": "get: got status 500",
	} {
		t.Run(defect, func(t *testing.T) {
			server := httptest.NewServer(&fakePeer{defect: defect, prices: map[int]float64{}, created: map[int]bool{}})
			defer server.Close()
			peer := postgresItems(peerServer{label: "peer", addr: server.Listener.Addr().String()}, stored, users)
			_, err := newItemData(fakeItems, fakeOwners).workloads(ownedPrefix, []*itemSystem{peer})
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got error %v, want %q", err, want)
			}
		})
	}
}
