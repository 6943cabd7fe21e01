package sessions

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Default and maximum number of sessions per page.
const defaultSessionsPage, maxSessionsPage = 100, 1000

// sessionObject is a session in a response.
type sessionObject struct {
	ID        string `json:"id"`
	Created   int64  `json:"created" doc:"Unix milliseconds"`
	LastUsed  int64  `json:"lastUsed" doc:"Unix milliseconds"`
	Expires   int64  `json:"expires,omitempty" doc:"Unix milliseconds"`
	UserAgent string `json:"userAgent"`
	Current   bool   `json:"current"`
}

// sessionsAccount returns the account whose sessions the path names, and whether the request itself
// belongs to one of them.
func sessionsAccount(c *accounts.Call) (a *directory.Account, own bool, err error) {
	a, err = c.CredentialOwner(true)
	return a, c.IsOwner(a) && c.Req.Principal.Token != "", err
}

// serveListSessions returns one page of an account's sessions.
func serveListSessions(c *accounts.Call) (*wire.Response, error) {
	a, own, err := sessionsAccount(c)
	if err != nil {
		return nil, err
	}
	from, limit, err := sessionsPage(c.Req)
	if err != nil {
		return nil, err
	}
	ctx, p := c.Req.Context(), c.Req.Principal
	if own && p.SessionUnrecorded { // Release 0.1 stored no records of sessions.
		if _, err := c.Accounts.Do(ctx, a.App, accounts.RecordSession(ctx, sha256.Sum256([]byte(p.Token)))); err != nil {
			return nil, err
		}
	}
	list, next, err := c.Directory.Sessions(ctx, a, from, limit)
	if err != nil {
		return nil, err
	}
	objects := make([]sessionObject, len(list))
	for i := range list {
		s := &list[i]
		objects[i] = sessionObject{s.ID.String(), s.Created, s.LastUsed, s.Expires, s.UserAgent, own && s.ID == p.Session}
	}
	slices.SortStableFunc(objects, func(x, y sessionObject) int { return cmp.Compare(y.LastUsed, x.LastUsed) })
	resp := wire.Management("get sessions").Field("data", objects)
	if !next.IsZero() {
		resp.Field("cursor", next.String())
	}
	return resp, nil
}

// sessionsPage parses the parameters cursor and limit.
func sessionsPage(req *wire.Request) (from entity.ID, limit int, err error) {
	if text := req.Query("cursor"); text != "" {
		var ok bool
		if from, ok = entity.ParseID(text); !ok {
			return from, 0, accounts.BadRequest("invalid cursor")
		}
	}
	limit, err = strconv.Atoi(cmp.Or(req.Query("limit"), strconv.Itoa(defaultSessionsPage)))
	if err != nil || limit < 1 || limit > maxSessionsPage {
		return from, 0, accounts.BadRequest("limit must be a number from 1 to %d", maxSessionsPage)
	}
	return from, limit, nil
}

// serveRevokeSession revokes the session with the given ID. The ID "others" means all of the
// account's sessions except the one that makes the request.
func serveRevokeSession(c *accounts.Call) (*wire.Response, error) {
	id := c.Segment("session")
	a, own, err := sessionsAccount(c)
	if err != nil {
		return nil, err
	}
	op := command.RevokeSessions{Account: a.ID, Others: strings.EqualFold(id, "others")}
	action := "revoked other sessions"
	if !op.Others {
		var ok bool
		if op.Session, ok = entity.ParseID(id); !ok {
			return nil, accounts.BadRequest(`session must be the ID of a session or "others"`)
		}
		action = "revoked session"
	} else if own {
		op.Keep = sha256.Sum256([]byte(c.Req.Principal.Token))
	}
	if _, err := c.ProposeIn(a.App, 0, op); err != nil {
		return nil, err
	}
	if own && c.Req.InSession() && op.Session == c.Req.Principal.Session {
		c.Req.ClearSessionToken()
	}
	return wire.Management(action), nil
}
