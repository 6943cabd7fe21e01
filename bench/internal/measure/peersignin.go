package measure

import (
	"context"
	"math/rand/v2"
	"net/http"

	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	// signInScript uses bcrypt with the default cost of Trellis.
	signInScript = `create extension if not exists pgcrypto;
		create table users (uuid uuid primary key default gen_random_uuid(), username text unique, hash text);
		insert into users (username, hash) values ('user', crypt('secret-user', gen_salt('bf', 10)));
		create table sessions (token bytea primary key default gen_random_bytes(32), account uuid references users)`
	sqlSignIn = `insert into sessions (account) select uuid from users
		where username = $1::json->>'username' and hash = crypt($1::json->>'password', hash) returning to_json(token)`
)

// openSignIn returns sign-ins with a password. Each system responds with 200 only if it matches.
func (b *peerBench) openSignIn(ctx context.Context) (map[string]peerWorkload, error) {
	t, err := b.openTracker(ctx)
	if err != nil {
		return nil, err
	}
	guest := t.user
	guest.Token = ""
	body := []byte(harness.SignInBody("user"))
	w := pairedWorkload(sqlSignIn, func(*rand.Rand) pairedRequest {
		return pairedRequest{guest.Request(http.MethodPost, guest.Path("token"), body), sqlRequest(body), nil}
	})
	w.serial = true // The server limits concurrent sign-ins.
	return map[string]peerWorkload{"sign-in": w}, b.execOnce(ctx, "users", signInScript)
}
