package measure

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// verifiedRequests is the number of requests of each workload whose rows are compared in full.
const verifiedRequests = 4

// rejectionStatuses are the statuses with which the systems deny access. A server error is not
// evidence that a rule is enforced.
var rejectionStatuses = []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}

// itemVerifier checks a system before it is measured, so that it cannot be fast by doing less.
type itemVerifier struct {
	data   *itemData
	system *itemSystem
	conn   *client.Conn
}

// verify checks that a system returns the right rows and, if the items have several owners, that it
// enforces the owner rule. It updates and creates a few items.
func (d *itemData) verify(s *itemSystem) error {
	v := itemVerifier{data: d, system: s, conn: client.NewConn(s.addr, client.Timeout)}
	defer v.conn.Close() //nolint:errcheck // no request is in flight
	if err := v.verifyRows(); err != nil {
		return err
	}
	if len(d.owned) == 1 {
		return nil
	}
	owner := s.users[0].token
	for _, intruder := range []struct {
		name, token string
		user        int // negative if the caller is not signed in
	}{{"another user", s.users[1].token, 1}, {"a guest", "", -1}, {"a forged token", forgeToken(owner), -1}} {
		err := errors.Join(v.verifyReadRule(intruder.token, intruder.user), v.verifyUpdateRule(intruder.token), v.verifyCreateRule(intruder.token))
		if err != nil {
			return fmt.Errorf("owner rule is not enforced for %s: %w", intruder.name, err)
		}
	}
	return nil
}

// forgeToken changes one character near the end of a token, where the signature is.
func forgeToken(token string) string {
	forged := []byte(token)
	i := max(0, len(forged)-8)
	forged[i] = 'A'
	if token[i] == 'A' {
		forged[i] = 'B'
	}
	return string(forged)
}

func (v itemVerifier) verifyRows() error {
	rng := rand.New(rand.NewPCG(6, 0))
	requests := v.data.requests(v.system)
	for _, name := range itemWorkloads {
		for range verifiedRequests {
			if err := v.wantRows(requests[name](rng, nil)); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

// verifyReadRule checks that a caller can neither get nor list item 0, which belongs to user 0.
func (v itemVerifier) verifyReadRule(token string, user int) error {
	s := v.system
	if err := v.wantRejection(s.get(token, 0)); err != nil {
		return fmt.Errorf("get: %w", err)
	}
	query, page := s.query(token, itemCategory(0)), s.page(token, 0)
	var err error
	if user < 0 {
		err = errors.Join(v.wantNoRows(query), v.wantNoRows(page))
	} else {
		queryErr := v.wantRows(query, expectedValues{"seq": v.data.best[user][0]})
		err = errors.Join(queryErr, v.wantRows(page, expectedValues{"seq": v.data.owned[user][:itemPage]}))
	}
	if err != nil {
		return fmt.Errorf("list: %w", err)
	}
	return nil
}

// verifyUpdateRule checks that an update of item 0 succeeds for its owner, and that the caller's
// update is rejected and changes nothing.
func (v itemVerifier) verifyUpdateRule(token string) error {
	s, owner := v.system, v.system.users[0].token
	want := expectedValues{"seq": {0}, "price": {1.25}}
	if err := v.wantRows(s.update(owner, 0, []byte(`{"price":1.25}`)), want); err != nil {
		return fmt.Errorf("update by the owner: %w", err)
	}
	if err := v.wantRejection(s.update(token, 0, []byte(`{"price":2.5}`))); err != nil {
		return fmt.Errorf("update: %w", err)
	}
	if err := v.wantRows(s.get(owner, 0), want); err != nil {
		return fmt.Errorf("get after a rejected update: %w", err)
	}
	return nil
}

// verifyCreateRule checks that a caller cannot create an item for user 0. That user then creates
// the same item, which shows that the request was valid and that its unique name was not stored.
func (v itemVerifier) verifyCreateRule(token string) error {
	s, owner := v.system, v.system.users[0]
	body, want := v.data.newItem(owner)
	if err := v.wantRejection(s.create(token, body)); err != nil {
		return fmt.Errorf("create: %w", err)
	}
	if err := v.wantRows(s.create(owner.token, body), want); err != nil {
		return fmt.Errorf("create by the owner after a rejected create: %w", err)
	}
	return nil
}

// wantRows sends a request, and checks that the response has exactly the expected items, with all
// of their properties.
func (v itemVerifier) wantRows(request []byte, want expectedValues) error {
	status, resp, err := v.conn.Do(request)
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return fmt.Errorf("got status %d, want 200: %.200s", status, resp)
	}
	if err := want.check(resp); err != nil {
		return err
	}
	for _, n := range want["seq"] {
		var properties map[string]json.RawMessage
		if err := json.Unmarshal(appendItem(nil, itemJSON, int(n)), &properties); err != nil {
			return err
		}
		delete(properties, "price") // Updates change it.
		for name, value := range properties {
			if !bytes.Contains(resp, fmt.Appendf(nil, "%q:%s", name, value)) {
				return fmt.Errorf("response is missing the %s %s of item %.0f: %.200s", name, value, n, resp)
			}
		}
	}
	return nil
}

// wantRejection sends a request, and checks that it is denied without revealing an item.
func (v itemVerifier) wantRejection(request []byte) error {
	return v.wantNoItems(request, rejectionStatuses)
}

// wantNoRows is like [itemVerifier.wantRejection], but also accepts an empty list.
func (v itemVerifier) wantNoRows(request []byte) error {
	return v.wantNoItems(request, append([]int{http.StatusOK}, rejectionStatuses...))
}

func (v itemVerifier) wantNoItems(request []byte, statuses []int) error {
	status, resp, err := v.conn.Do(request)
	if err != nil {
		return err
	}
	if !slices.Contains(statuses, status) {
		return fmt.Errorf("got status %d, want one of %v: %.200s", status, statuses, resp)
	}
	return expectedValues{"seq": nil}.check(resp)
}
