package changes

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage/entity"
)

// deliveryBytes is the memory for the connection on which the message of a [Listener] is sent. It
// limits the number of concurrent deliveries.
const deliveryBytes = 256 << 10

// Listener is a live query that the server runs for its own use. It is not subject to row-level
// rules. Like any other subscriber, it prevents the collection's journal from expiring. It is not
// safe for concurrent use.
type Listener struct {
	feed *feed
}

// Listen returns a listener for the entities of a collection that match a condition. It returns the
// same errors as the equivalent HTTP request. The caller must close the listener.
func (h *Handlers) Listen(app *wire.Application, renames entity.Renames, collection, condition string) (*Listener, error) {
	q, err := entities.ParseStoredQuery(condition)
	if err != nil {
		return nil, err
	}
	q.Literal = true // A later change of the settings must not change the result.
	f := &feed{handlers: h, app: app, renames: renames, internal: true, parsed: len(condition), viewer: query.Unrestricted, waiter: waiter{inbox: make(chan *message, 1)}}
	f.principal = &auth.Principal{Kind: auth.AppClient, ID: app.ID, App: app.ID}
	f.setClient(serverClient(app))
	return &Listener{f}, f.add(collection, q, nil)
}

// Close releases the memory that is reserved for the listener and its last message. It has no
// effect after a successful call to [Listener.Await].
func (l *Listener) Close() {
	if l.feed != nil {
		l.feed.release()
	}
}

// SetLimit limits each message to the given number of changes and to approximately the given number
// of bytes. Both must be positive. A message can always contain one change, regardless of its size.
func (l *Listener) SetLimit(changes, bytes int) {
	l.feed.limit = batchLimit{changes: min(changes, MaxMessageChanges), bytes: min(bytes, MaxMessageBytes)}
}

// Update is one message returned by [Listener.Next].
type Update struct {
	Body     []byte    // JSON message, in the format returned by GET /_changes
	Content  []byte    // the part of Body that precedes the encoded resume position
	Position string    // position from which to request the next message
	Changes  int       // number of changes
	First    entity.ID // entity of the first change, if there is one
	Empty    bool      // true if the message contains no changes and no reset
	More     bool      // true if further changes remain to be sent in another message
}

// Next builds the next message after the given position. The position is an [Update.Position],
// "now" for future changes only, or "" for the complete result. The message includes all writes
// acknowledged before the given time. Next returns an Overloaded error if the organization's share
// of memory is exhausted.
func (l *Listener) Next(ctx context.Context, position string, since time.Time) (Update, error) {
	f := l.feed
	f.since = position
	f.at = feedPosition{}
	f.fresh = since
	m, err := f.next(ctx)
	if err != nil {
		return Update{}, err
	}
	body := m.json()
	f.message.Shrink(deliveryBytes + len(body))
	return Update{Body: body, Content: body[:len(m.encoded().text)], Position: m.encoded().position, Changes: m.changeCount, First: m.first, Empty: m.isEmpty(), More: m.more}, nil
}

// Await waits in the background for further changes. It must be called only after an [Update] whose
// More field is false. It calls done(true) when there may be new changes, or done(false) if ctx is
// canceled or the server shuts down first. Await returns immediately, and the listener must not be
// used afterward.
func (l *Listener) Await(ctx context.Context, done func(changed bool)) error {
	f := l.feed
	if err := f.handlers.beginRequest(); err != nil {
		return err
	}
	l.feed = nil
	f.releaseMessage()
	go func() {
		defer f.handlers.running.Done()
		changed := true // After a panic, the caller must look for changes itself.
		panics.Run(f.handlers.Log, "change listener", func() { changed = f.waitForChange(ctx) })
		f.release()
		panics.Run(f.handlers.Log, "change listener", func() { done(changed) })
	}()
	return nil
}

// waitForChange blocks until there may be changes after the feed's position. It returns false if
// ctx is canceled or the server shuts down first.
func (f *feed) waitForChange(ctx context.Context) bool {
	t := f.handlers.acquireTailer(f)
	defer f.handlers.releaseTailer(t, f)
	if !t.join(f, false) {
		return true
	}
	t.signal() // Wake the tailer, in case changes occurred after the last message was built.
	select {
	case <-f.waiter.inbox:
		return true
	case <-t.ctx.Done():
		return f.handlers.ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// json returns the message as a single JSON object that includes its position.
func (m *message) json() []byte {
	w := m.encoded()
	body := append(make([]byte, 0, len(w.text)+len(w.position)+16), w.text...)
	return append(jsontext.AppendString(append(body, `,"position":`...), w.position), '}')
}
