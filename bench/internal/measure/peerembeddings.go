package measure

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
)

const (
	passageDimensions = 384
	passageWords      = 30
	wantedRecall      = 0.97
	maxCandidates     = 1000 // the highest value of hnsw.ef_search

	passageSettings = `{` + accountRules + `,"fields":["account"],"vectors":["embedding"]}`
	passageScript   = `create extension if not exists vector;
		create table passages (` + sqlEntity + `, account uuid, seq bigint, text text, embedding vector(384));
		alter table passages alter embedding set storage plain;
		copy passages from stdin (format csv);
		alter table passages add primary key (uuid);
		create index on passages (account);
		create index on passages using hnsw (embedding vector_cosine_ops)`
)

// openEmbeddings returns a user's exact search of short vectors, of which the user owns all. Its
// baselines are pgvector's exact scan and its HNSW index.
func (b *peerBench) openEmbeddings(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.openHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	count := b.entities * 15 / 100
	passage := func(n int) (string, embedding) {
		return h.text(rand.New(rand.NewPCG(8, uint64(n))), passageWords), chunkEmbedding(n, passageDimensions)
	}
	_, err = b.load(ctx, h.admin, peerCollection{name: "passages", settings: passageSettings, count: count, tables: []peerTable{{name: "passages", script: passageScript}},
		entity: func(dst []byte, n uint64) []byte {
			text, e := passage(int(n))
			return fmt.Appendf(dst, `{"account":%q,"seq":%d,"text":%q,"embedding":%q}`, h.userID, n, text, e.trellisText())
		},
		row: func(dst []byte, n int) []byte {
			text, e := passage(n)
			return fmt.Appendf(dst, `%s,%d,%s,"%s"`, h.userID, n, text, e.sqlText())
		}})
	if err != nil {
		return nil, err
	}
	queries := newNearQueries(count, passageDimensions)
	want, err := b.nearestOnce("nearest-passages", queries, count)
	if err != nil {
		return nil, err
	}
	toTrellis := nearRequests(queries, want.Quantized["near-all"], func(e embedding) []byte {
		return queryRequest(h.user, "passages", "select text, seq where embedding near '"+e.trellisText()+"'", fmt.Sprint("limit=", nearPage))
	})
	against := func(order string, nearest [][]float64) peerWorkload {
		return peerWorkload{trellis: toTrellis, excludesHandler: true,
			baseline: nearRequests(queries, nearest, func(e embedding) []byte { return sqlRequest(e.sqlText()) }),
			sql:      sqlList(fmt.Sprint("select text, seq from passages where account = '", h.userID, "' order by ", order, " limit ", nearPage))}
	}
	exact := want.Exact["near-all"]
	scan := against("(embedding <=> $1) + 0", exact) // The index cannot serve an expression.
	approximate, err := b.tuneHNSW(ctx, against("embedding <=> $1", nil).sql, queries, exact)
	return map[string]peerWorkload{"near-scan": scan, "near-hnsw": against("embedding <=> $1", approximate)}, err
}

// tuneHNSW raises hnsw.ef_search for new connections until the statement has the wanted recall. It
// returns the results of the queries with that setting, or nil without --postgres.
func (b *peerBench) tuneHNSW(ctx context.Context, sql string, queries []embedding, exact [][]float64) ([][]float64, error) {
	if b.postgres == nil {
		return nil, nil
	}
	for candidates := nearPage; ; candidates = min(candidates*3/2, maxCandidates) {
		setting := "set hnsw.ef_search = " + strconv.Itoa(candidates)
		if err := b.session.Exec(ctx, setting+"; alter database postgres "+setting).Close(); err != nil {
			return nil, err
		}
		var found [][]float64
		for _, e := range queries {
			result := b.session.ExecParams(ctx, sql, [][]byte{e.sqlText()}, nil, nil, nil).Read()
			if result.Err != nil {
				return nil, result.Err
			}
			found = append(found, jsonNumbers(result.Rows[0][0], "seq"))
		}
		if recall(found, exact) >= wantedRecall || candidates == maxCandidates {
			b.note("baseline of near-hnsw", "recall of %.1f%% with hnsw.ef_search = %d; Trellis still scans", 100*recall(found, exact), candidates)
			return found, nil
		}
	}
}
