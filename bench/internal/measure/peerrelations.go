package measure

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	fewAuthors = 5   // number of authors that the first user follows
	fewRooms   = 10  // number of rooms of the first user; the last one receives all writes
	roomSize   = 10  // number of subscribers in a room
	liveRate   = 200 // writes per second; a closed loop would let the server coalesce them

	communitySuffix = "-community" // ends the name of the organization

	memberRule = "room in (select room from memberships where member = ${user})"

	blogFunctions = `import { action, query } from 'trellis'
const newest = ctx => ctx.collection('articles').take(20)
export const asQuery = query({ allow: 'anyone' }, newest)
export const asAction = action({ allow: 'anyone' }, newest)`
)

// community is an application with signed-in users. The first user has few follows and
// memberships, and the second has many. The others subscribe to rooms.
type community struct {
	admin client.Application
	users [2 + roomSize]client.Target
	ids   [2 + roomSize]string
}

// openCommunity creates the application if necessary, and signs in.
func (b *peerBench) openCommunity(ctx context.Context) (c community, err error) {
	if b.community != nil {
		return *b.community, nil
	}
	org := b.Org + communitySuffix
	if _, err = loadOnce(b, "community", func() (bool, error) {
		app, err := b.NewTenant(ctx, org)
		if err != nil {
			return false, err
		}
		users := harness.NumberedJSON(`{"username":"user%d","password":"secret-user%[1]d"}`, len(c.users))
		return true, harness.Send(ctx, app.Admin, http.MethodPost, "users", "["+users+"]", nil)
	}); err != nil {
		return c, err
	}
	c.admin = b.Application(0)
	c.admin.Target, err = client.Prepare(client.Setup{Addr: c.admin.Addr, Org: org, App: "owned", Superuser: b.Superuser, Password: b.Password})
	if err != nil {
		return c, err
	}
	for i := range len(c.users) {
		var user client.Application
		user, c.ids[i], err = harness.SignInAs(ctx, c.admin, fmt.Sprint("user", i))
		c.users[i] = user.Target
		if err != nil {
			return c, err
		}
	}
	b.community = &c
	return c, nil
}

func appendTitled(dst []byte, n uint64) []byte { return fmt.Appendf(dst, `{"title":"Number %d"}`, n) }

// openBlog returns feeds of followed authors, and functions that read articles.
func (b *peerBench) openBlog(ctx context.Context) (map[string]peerWorkload, error) {
	c, err := b.openCommunity(ctx)
	if err != nil {
		return nil, err
	}
	authors, err := b.load(ctx, c.admin, peerCollection{name: "authors", settings: `{"rules":{"read":"true"}}`, count: b.entities / 20, entity: appendTitled})
	if err != nil {
		return nil, err
	}
	manyAuthors := len(authors) / 10
	authorOf := func(n uint64) int { return rand.New(rand.NewPCG(5, n)).IntN(len(authors)) }
	for _, collection := range []peerCollection{{
		name: "follows", count: fewAuthors + manyAuthors,
		settings: `{"rules":{"read":"follower = ${user}"},"unique":[["follower","followee"]]}`,
		entity: func(dst []byte, n uint64) []byte {
			user := int(n) / manyAuthors
			return fmt.Appendf(dst, `{"follower":%q,"followee":%q}`, c.ids[1-user], authors[int(n)%manyAuthors].UUID)
		},
	}, {
		name: "articles", count: b.entities,
		settings: `{"rules":{"read":"true"},"references":{"author":{"collection":"authors"}}}`,
		entity: func(dst []byte, n uint64) []byte {
			return fmt.Appendf(dst, `{"author":%q,"number":%d,"title":"Notes from day %d"}`, authors[authorOf(n)].UUID, n, n%365)
		},
	}} {
		if _, err := b.load(ctx, c.admin, collection); err != nil {
			return nil, err
		}
	}
	params := fmt.Sprint("expand=author&limit=", issuePage)
	newest := numbersFrom(b.entities-1, 1)
	feed := func(user, followed int) peerWorkload {
		var numbers []float64
		for n := b.entities - 1; n >= 0 && len(numbers) < issuePage; n-- {
			if authorOf(uint64(n)) < followed {
				numbers = append(numbers, float64(n))
			}
		}
		ql := "author in (select followee from follows where follower = " + c.ids[user] + ")"
		return peerWorkload{
			trellis:     constantRequests(queryRequest(c.users[user], "articles", ql, params), expectedValues{"number": numbers}),
			baseline:    constantRequests(queryRequest(c.users[user], "articles", "select *", params), newest),
			description: "the same page without the condition",
		}
	}
	call := func(name string) peerRequests {
		return constantRequests(c.users[0].Request(http.MethodPost, c.admin.Path("_functions", name), []byte("{}")), newest)
	}
	functions := b.Functions(c.admin.Target)
	return map[string]peerWorkload{
		"feed-few":  feed(0, fewAuthors),
		"feed-many": feed(1, manyAuthors),
		"action":    {trellis: call("asAction"), baseline: call("asQuery"), description: "a query function"},
	}, functions.Deploy(ctx, blogFunctions, b.Ready)
}

// chat has messages under a membership rule, and the same data as notes under an owner rule.
type chat struct {
	community
	rooms  []storedEntity
	active int // number of rooms that have messages and subscribers
	// closeDelay lets the server notice closed streams, which takes up to two keep-alive intervals.
	closeDelay time.Duration
}

func (c *chat) appendMessage(dst []byte, user, room, n int) []byte {
	return fmt.Appendf(dst, `{"number":%d,"room":%q,"owner":%q,"text":"See you soon"}`, n, c.rooms[room].UUID, c.ids[user])
}

func (b *peerBench) loadChat(ctx context.Context) (c chat, err error) {
	if c.community, err = b.openCommunity(ctx); err != nil {
		return c, err
	}
	if c.rooms, err = b.load(ctx, c.admin, peerCollection{name: "rooms", settings: `{"rules":{"read":"true"}}`, count: b.entities / 10, entity: appendTitled}); err != nil {
		return c, err
	}
	c.active = fewRooms + min(b.entities/1000, 1000)
	c.closeDelay = min(b.settle, 32*time.Second)
	var members [][2]int
	for user, count := range append([]int{fewRooms, len(c.rooms)}, slices.Repeat([]int{c.active}, roomSize)...) {
		for room := range count {
			members = append(members, [2]int{user, room})
		}
	}
	messages := func(name, rule string) peerCollection {
		return peerCollection{
			name: name, count: b.entities,
			settings: fmt.Sprintf(`{"rules":{"read":%q,"create":%[1]q},"references":{"room":{"collection":"rooms"}}}`, rule),
			entity: func(dst []byte, n uint64) []byte {
				room := int(n) % c.active
				return c.appendMessage(dst, min(room/fewRooms, 1), room, int(n))
			},
		}
	}
	for _, collection := range []peerCollection{{
		name: "memberships", count: len(members), settings: `{"unique":[["room","member"]]}`,
		entity: func(dst []byte, n uint64) []byte {
			return fmt.Appendf(dst, `{"member":%q,"room":%q}`, c.ids[members[n][0]], c.rooms[members[n][1]].UUID)
		},
	}, messages("notes", "owner = ${user}"), messages("messages", memberRule)} {
		if _, err := b.load(ctx, c.admin, collection); err != nil {
			return c, err
		}
	}
	return c, nil
}

// openChat returns reads and writes under a membership rule.
func (b *peerBench) openChat(ctx context.Context) (map[string]peerWorkload, error) {
	c, err := b.loadChat(ctx)
	if err != nil {
		return nil, err
	}
	page := func(user int, collection string) peerRequests {
		return constantRequests(queryRequest(c.users[user], collection, "room = "+c.rooms[0].UUID, fmt.Sprint("limit=", issuePage)),
			numbersFrom((b.entities-1)/c.active*c.active, c.active))
	}
	post := func(user int, collection string) peerRequests {
		body := c.appendMessage(nil, user, fewRooms-1, 0)
		return constantRequests(c.users[user].Request(http.MethodPost, c.admin.Path(collection), body), expectedValues{"number": {0}})
	}
	join := func(*rand.Rand, []byte) ([]byte, expectedValues) {
		body := fmt.Appendf(nil, `{"member":%q,"room":%q}`, uuid.NewString(), c.rooms[fewRooms-1].UUID)
		return c.admin.Request(http.MethodPost, c.admin.Path("memberships"), body), nil
	}
	asMember := func(user int, requests func(int, string) peerRequests) peerWorkload {
		return peerWorkload{trellis: requests(user, "messages"), baseline: requests(0, "notes"), description: "the same request under an owner rule"}
	}
	live := func(requests peerRequests) peerWorkload {
		return peerWorkload{trellis: requests, baseline: requests, rate: liveRate, around: c.withSubscribers, description: "with a hundredth of the subscribers in other rooms"}
	}
	return map[string]peerWorkload{
		"room-few": asMember(0, page), "room-many": asMember(1, page),
		"post-few": asMember(0, post), "post-many": asMember(1, post),
		"live-post": live(post(0, "messages")), "live-join": live(join),
	}, nil
}

// withSubscribers implements [peerWorkload.around]. No two subscribers have the same user and room.
func (c *chat) withSubscribers(ctx context.Context, isBaseline bool, measure func() error) error {
	others := c.active - fewRooms
	if isBaseline {
		others /= 100
	}
	group := subscriberGroup{counting: true}
	defer func() {
		group.close()
		if !isBaseline {
			_ = client.Sleep(ctx, c.closeDelay) // The next measurement reports a cancellation.
		}
	}()
	for _, room := range c.rooms[fewRooms-1 : fewRooms+others] {
		path := c.admin.Path("_changes") + "?strict=true&on=" + url.QueryEscape(fmt.Sprint("messages:room = ", room.UUID, " limit ", issuePage))
		for _, user := range c.users[2:] {
			if err := group.open(user, path); err != nil {
				return fmt.Errorf("open stream %d: %w", len(group.streams), err)
			}
		}
	}
	if err := measure(); err != nil {
		return err
	}
	// The result is meaningful only if the subscribers still receive messages.
	group.received.Store(0)
	err := harness.Send(ctx, c.admin, http.MethodPost, "messages", string(c.appendMessage(nil, 1, fewRooms+others-1, 0)), nil)
	return errors.Join(err, client.Retry(ctx, time.Minute, func() error {
		if received := group.received.Load(); received < roomSize {
			return fmt.Errorf("only %d of %d subscribers received a message", received, roomSize)
		}
		return nil
	}))
}
