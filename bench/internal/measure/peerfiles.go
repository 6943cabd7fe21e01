package measure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"

	"github.com/trellisdb/trellis/bench/internal/client"
)

const (
	fileCount = 10
	fileBytes = 256 << 10

	// External storage is not compressed, which suits photos and other compressed formats.
	fileScript = `create table attachments (` + sqlEntity + `, account uuid, data bytea);
		alter table attachments alter data set storage external, add primary key (uuid);
		copy attachments from stdin (format csv)`
)

// fileStore uploads and downloads the file of an entity in one system.
type fileStore struct {
	put func(conn *client.Conn, id string, content []byte) error
	get func(conn *client.Conn, id string) ([]byte, error)
}

func trellisFiles(user client.Target) fileStore {
	return fileStore{
		put: func(conn *client.Conn, id string, content []byte) error {
			head := user.Request(http.MethodPut, user.Path("attachments", id), nil, "Content-Type: application/octet-stream", fmt.Sprint("Content-Length: ", len(content)))
			_, err := fetch(conn, append(head, content...))
			return err
		},
		get: func(conn *client.Conn, id string) ([]byte, error) {
			return fetch(conn, user.Request(http.MethodGet, user.Path("attachments", id, "_file"), nil))
		},
	}
}

func (b *peerBench) postgresFiles(ctx context.Context, account string) fileStore {
	const text, binary = 0, 1
	run := func(sql string, formats []int16, params ...[]byte) ([]byte, error) {
		result := b.session.ExecParams(ctx, fmt.Sprintf(sql, "where uuid = $1 and account = '"+account+"'"), params, nil, formats, []int16{binary}).Read()
		if len(result.Rows) == 0 {
			return nil, errors.Join(errors.New("statement returned no row"), result.Err)
		}
		return result.Rows[0][0], result.Err
	}
	return fileStore{
		put: func(_ *client.Conn, id string, content []byte) error {
			_, err := run("update attachments set data = $2, modified = default %s returning uuid", []int16{text, binary}, []byte(id), content)
			return err
		},
		get: func(_ *client.Conn, id string) ([]byte, error) {
			return run("select data from attachments %s", nil, []byte(id))
		},
	}
}

// openFiles returns a user's uploads and downloads of incompressible files.
func (b *peerBench) openFiles(ctx context.Context) (map[string]peerWorkload, error) {
	t, err := b.openTracker(ctx)
	if err != nil {
		return nil, err
	}
	stored, err := b.load(ctx, t.admin, peerCollection{name: "attachments", settings: "{" + accountRules + "}", count: fileCount,
		tables: []peerTable{{name: "attachments", script: fileScript}},
		entity: func(dst []byte, _ uint64) []byte { return fmt.Appendf(dst, `{"account":%q}`, t.userID) },
		row:    func(dst []byte, _ int) []byte { return append(dst, t.userID+","...) }})
	if err != nil {
		return nil, err
	}
	// Each file is a different window of these bytes.
	random := make([]byte, 2*fileBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // It never fails.
	download := func(s fileStore) peerOperation {
		return func(rng *rand.Rand, conn *client.Conn) error {
			n := rng.IntN(fileCount / 2)
			content, err := s.get(conn, stored[n].UUID)
			if err != nil {
				return err
			}
			if !bytes.Equal(content, random[n:n+fileBytes]) {
				return fmt.Errorf("file %d differs from its upload", n)
			}
			return nil
		}
	}
	// Uploads replace the files that no download reads.
	upload := func(s fileStore) peerOperation {
		return func(rng *rand.Rand, conn *client.Conn) error {
			return s.put(conn, stored[fileCount/2+rng.IntN(fileCount/2)].UUID, random[rng.IntN(fileBytes):][:fileBytes])
		}
	}
	trellis, postgres := trellisFiles(t.user), b.postgresFiles(ctx, t.userID)
	conn := client.NewConn(t.user.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	for n := range fileCount / 2 {
		err = errors.Join(err, trellis.put(conn, stored[n].UUID, random[n:n+fileBytes]))
		if b.postgres != nil {
			err = errors.Join(err, postgres.put(nil, stored[n].UUID, random[n:n+fileBytes]))
		}
	}
	return map[string]peerWorkload{
		"download": {serial: true, trellis: download(trellis), peers: b.directSQL(download(postgres))},
		"upload":   {serial: true, trellis: upload(trellis), peers: b.directSQL(upload(postgres))},
	}, err
}
