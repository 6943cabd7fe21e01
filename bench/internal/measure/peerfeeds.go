package measure

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	activityWords = 20
	followers     = 100 // number of feeds that receive each activity of feed-post

	// In the table feeds, the user who reads is 0, and the followers have the later numbers.
	activityScript = `create table activities (` + sqlEntity + `, number bigint, published bigint, content text);
		copy activities from stdin (format csv);
		alter table activities add primary key (uuid);
		create table feeds as select 0 as reader, published, uuid as activity from activities;
		alter table feeds add primary key (reader, published, activity);
		create table followers as select 0 as author, generate_series(1, 100) as reader;
		alter table followers add primary key (author, reader);
		analyze feeds, followers`
)

// follow lets the small tenant follow a new author, and creates followers of the large tenant.
func (h *helpdesk) follow(ctx context.Context) error {
	users := `[{"username":"author"},` + harness.NumberedJSON(`{"username":"follower%d"}`, followers) + "]"
	err := errors.Join(harness.Send(ctx, h.admin, http.MethodPost, "users", users, nil),
		harness.Send(ctx, h.admin, http.MethodPost, "users/other/following/users/author", "", nil))
	if err != nil {
		return err
	}
	return h.admin.Each(ctx, followers, func(ctx context.Context, c *client.Caller, i int) error {
		return c.Call(ctx, http.MethodPost, h.admin.Path("users", fmt.Sprint("follower", i), "following", "users", "user"), nil, "", nil)
	})
}

// openFeeds returns one user's reads of an activity feed, and another's posts to its followers.
func (b *peerBench) openFeeds(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.openHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := loadOnce(b, "followers", func() (bool, error) { return true, h.follow(ctx) }); err != nil {
		return nil, err
	}
	const activityJSON = `{"verb":"post","number":%d,"published":%d,"content":%q}`
	appendActivity := func(dst []byte, format string, n int) []byte {
		return fmt.Appendf(dst, format, n, n+1, h.text(rand.New(rand.NewPCG(15, uint64(n))), activityWords))
	}
	count := b.entities / 10
	_, err = b.load(ctx, h.admin, peerCollection{name: "activities", path: "users/author/activities?sync=true", count: count,
		tables: []peerTable{{name: "activities", script: activityScript}},
		entity: func(dst []byte, n uint64) []byte { return appendActivity(dst, activityJSON, int(n)) },
		row:    func(dst []byte, n int) []byte { return appendActivity(dst, "%d,%d,%s", n) }})
	read := pairedRequest{h.small.Request(http.MethodGet, fmt.Sprint(h.small.Path("users", "me", "feed"), "?limit=", issuePage), nil),
		sqlRequest(nil), numbersFrom(count-1, 1)}
	return map[string]peerWorkload{
		"feed-read": pairedWorkload(sqlList(fmt.Sprint("select a.* from feeds f join activities a on a.uuid = activity where reader = 0 order by f.published desc limit ", issuePage)),
			func(*rand.Rand) pairedRequest { return read }),
		"feed-post": pairedWorkload(`with a as (insert into activities (number, published, content)
				select number, published, content from json_populate_record(null::activities, $1) returning *),
			f as (insert into feeds select reader, published, uuid from followers, a where author = 0) select row_to_json(a) from a`,
			func(*rand.Rand) pairedRequest {
				n := int(time.Now().UnixMilli()) // A new activity is at the head of each feed.
				body := appendActivity(nil, activityJSON, n)
				return pairedRequest{h.user.Request(http.MethodPost, h.user.Path("users", "me", "activities")+"?sync=true", body),
					sqlRequest(body), expectedValues{"number": {float64(n)}}}
			}),
	}, err
}
