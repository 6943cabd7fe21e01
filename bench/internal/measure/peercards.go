package measure

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
)

const (
	cardsPerBoard       = 100
	cardWords           = 12
	connectionsPerBatch = 250

	boardSettings = `{` + accountRules + `}`
	cardSettings  = `{"references":{"board":{"collection":"boards"}},"indexes":[["board","number desc"]],
		"rules":{"read":"readable(board)","create":"updatable(board)","update":"updatable(board)"}}`

	boardScript = `create table boards (` + sqlEntity + `, account uuid);
		copy boards from stdin (format csv);
		alter table boards add primary key (uuid);
		create index on boards (account)`
	cardScript = `create extension if not exists earthdistance cascade;
		create table cards (` + sqlEntity + `, board uuid, number bigint, votes bigint, latitude float8, longitude float8, text text);
		copy cards from stdin (format csv);
		alter table cards add primary key (uuid), add foreign key (board) references boards;
		create index on cards (board, number desc);
		create index on cards (number);
		create index on cards (votes);
		create index on cards using gist (ll_to_earth(latitude, longitude));
		create table edges (id bigint generated always as identity, source uuid references boards, verb text, target uuid references cards,
			primary key (source, verb, target));
		insert into edges (source, verb, target) select board, 'pins', uuid from cards order by number;
		create index on edges (source, verb, id);
		create index on edges (target, verb, id);
		analyze edges`
)

var cardWorkloads = []string{"inherited-page", "inherited-list", "inherited-count", "geo-near", "connections", "connect", "batch"}

// kanban has cards that inherit the rule of their board. The user owns the boards with even
// numbers. Each board also has a connection to each of its cards.
type kanban struct {
	*helpdesk
	boards, cards []storedEntity
}

func (k kanban) boardOf(card int) int { return card % len(k.boards) }

// randomCard returns one of the user's cards.
func (k kanban) randomCard(rng *rand.Rand) int { return 2 * rng.IntN(k.count/2) }

func (b *peerBench) loadKanban(ctx context.Context) (k kanban, err error) {
	k.helpdesk, err = b.openHelpdesk(ctx)
	if err != nil {
		return k, err
	}
	owner := func(n int) string { return k.accounts[n%2*(1+n%(ticketAccounts-1))] }
	k.boards, err = b.load(ctx, k.admin, peerCollection{name: "boards", settings: boardSettings, count: k.count / cardsPerBoard / 2 * 2,
		tables: []peerTable{{name: "boards", script: boardScript}},
		entity: func(dst []byte, n uint64) []byte { return fmt.Appendf(dst, `{"account":%q}`, owner(int(n))) },
		row:    func(dst []byte, n int) []byte { return append(dst, owner(n)...) }})
	if err != nil {
		return k, err
	}
	appendCard := func(dst []byte, format string, n int) []byte {
		latitude, longitude := cardLocation(n)
		return fmt.Appendf(dst, format, k.boards[k.boardOf(n)].UUID, n, latitude, longitude, k.text(rand.New(rand.NewPCG(14, uint64(n))), cardWords))
	}
	k.cards, err = b.load(ctx, k.admin, peerCollection{name: "cards", settings: cardSettings, count: k.count, tables: []peerTable{{name: "cards", script: cardScript}},
		entity: func(dst []byte, n uint64) []byte {
			return appendCard(dst, `{"board":%q,"number":%d,"votes":0,"location":{"latitude":%v,"longitude":%v},"text":%q}`, int(n))
		},
		row: func(dst []byte, n int) []byte { return appendCard(dst, "%s,%d,0,%v,%v,%s", n) }})
	if err != nil {
		return k, err
	}
	_, err = loadOnce(b, "pins", func() (bool, error) { return true, k.connectCards(ctx) })
	return k, err
}

// connectCards connects the boards to their cards, in the order of the cards.
func (k kanban) connectCards(ctx context.Context) error {
	caller := k.admin.Caller(0)
	defer caller.Close() //nolint:errcheck // no request is in flight
	for first := 0; first < k.count; first += connectionsPerBatch {
		var operations [][]byte
		for n := first; n < min(first+connectionsPerBatch, k.count); n++ {
			operations = append(operations, fmt.Appendf(nil, `{"method":"POST","path":"/boards/%s/pins/cards/%s"}`, k.boards[k.boardOf(n)].UUID, k.cards[n].UUID))
		}
		if err := caller.Call(ctx, http.MethodPost, k.admin.Path("_batch"), batchBody(operations...), "", nil); err != nil {
			return err
		}
	}
	return nil
}

func batchBody(operations ...[]byte) []byte {
	return fmt.Appendf(nil, `{"operations":[%s]}`, bytes.Join(operations, []byte(",")))
}

// openCards returns a user's requests for inherited rules, locations, connections and batches.
func (b *peerBench) openCards(ctx context.Context) (map[string]peerWorkload, error) {
	k, err := b.loadKanban(ctx)
	if err != nil {
		return nil, err
	}
	isOwned := "boards.account = '" + k.userID + "' "
	readable := " from cards join boards on boards.uuid = cards.board where " + isOwned
	limit, sqlLimit := fmt.Sprint("limit=", issuePage), fmt.Sprint(" limit ", issuePage)
	constant := func(ql, params string, want expectedValues) func(*rand.Rand) pairedRequest {
		return func(*rand.Rand) pairedRequest {
			return pairedRequest{queryRequest(k.user, "cards", ql, params), sqlRequest(nil), want}
		}
	}
	ofBoard := func(build func(board string) []byte) func(*rand.Rand) pairedRequest {
		return func(rng *rand.Rand) pairedRequest {
			board := k.boardOf(k.randomCard(rng))
			newest := board + (k.count-1-board)/len(k.boards)*len(k.boards)
			return pairedRequest{build(k.boards[board].UUID), sqlRequest(nil, k.boards[board].UUID), numbersFrom(newest, len(k.boards))}
		}
	}
	return map[string]peerWorkload{
		"inherited-page": pairedWorkload(sqlList("select cards.*"+readable+"and board = $1 order by number desc"+sqlLimit), ofBoard(func(board string) []byte {
			return queryRequest(k.user, "cards", "board = "+board+" order by number desc", limit)
		})),
		"inherited-list": pairedWorkload(sqlList("select cards.*"+readable+"order by number desc"+sqlLimit),
			constant("order by number desc", limit, numbersFrom((k.count-1)/2*2, 2))),
		"inherited-count": pairedWorkload(sqlList("select count(*) as result"+readable),
			constant("select count(*) as result", "", expectedValues{"result": {float64((k.count + 1) / 2)}})),
		"geo-near": k.geoNear(readable),
		"connections": pairedWorkload(sqlList("select cards.* from edges join cards on cards.uuid = target join boards on boards.uuid = cards.board where "+
			isOwned+"and source = $1 and verb = 'pins' order by id desc"+sqlLimit), ofBoard(func(board string) []byte {
			return k.user.Request(http.MethodGet, k.user.Path("boards", board, "pins")+"?"+limit, nil)
		})),
		"connect": pairedWorkload("with card as (select cards.*"+readable+"and cards.uuid = $2), "+
			"edge as (insert into edges (source, verb, target) select boards.uuid, 'likes', card.uuid from boards, card where "+isOwned+"and boards.uuid = $1 on conflict do nothing) "+
			"select row_to_json(card) from card", k.connect),
		"batch": pairedWorkload("with changed as (update cards set modified = default, votes = votes + case when cards.uuid = $1 then -1 else 1 end "+
			"from boards where boards.uuid = cards.board and "+isOwned+"and cards.uuid in ($1, $2) returning number, votes) "+
			sqlList("select * from changed order by number"), k.moveVote),
	}, nil
}

// connect connects a random board to a random card.
func (k kanban) connect(rng *rand.Rand) pairedRequest {
	board, n := k.boards[k.boardOf(k.randomCard(rng))].UUID, k.randomCard(rng)
	return pairedRequest{k.user.Request(http.MethodPost, k.user.Path("boards", board, "likes", "cards", k.cards[n].UUID), []byte("{}")),
		sqlRequest(nil, board, k.cards[n].UUID), expectedValues{"number": {float64(n)}}}
}

// moveVote moves a vote from one card to a later one, in a transaction. It adds 0 to their numbers,
// so that the response identifies the cards.
func (k kanban) moveVote(rng *rand.Rand) pairedRequest {
	first := k.randomCard(rng)
	second := (first + 2 + 2*rng.IntN(k.count/2-1)) % (k.count / 2 * 2)
	from, to := min(first, second), max(first, second)
	add := func(n, votes int) []byte {
		return fmt.Appendf(nil, `{"method":"PUT","path":"/cards/%s","add":{"votes":%d,"number":0}}`, k.cards[n].UUID, votes)
	}
	return pairedRequest{k.user.Request(http.MethodPost, k.user.Path("_batch"), batchBody(add(from, -1), add(to, 1))),
		sqlRequest(nil, k.cards[from].UUID, k.cards[to].UUID), expectedValues{"number": {float64(from), float64(to)}}}
}
