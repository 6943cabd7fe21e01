package transfer

import (
	"archive/zip"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/export"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/transfer"
)

// ExportOptions selects the contents of an export.
type ExportOptions struct {
	Collection  string // name of the only collection to export; empty exports all collections
	Connections bool   // true to include the connections and memberships from and to Collection
	Credentials bool   // true to include password hashes and the secrets of identity providers
	NoData      bool   // true to omit the files attached to entities
}

// For returns the options for exporting app as of the given time. The export reads the
// application's configuration from settings, and the files in an object store from objects.
func (o ExportOptions) For(app App, at time.Time, settings Settings, objects export.Objects) export.Options {
	organization, name, _ := strings.Cut(app.Name, "/")
	return export.Options{
		App: app.Number, Only: o.Collection, Connections: o.Connections, Credentials: o.Credentials, NoData: o.NoData, Objects: objects,
		Settings: func(ctx context.Context) (transfer.Application, error) {
			return settings.Carried(ctx, app.ID, o.Credentials)
		},
		Header: transfer.Header{Organization: organization, Application: name, UUID: app.ID.String(), Exported: at.UnixMilli()},
	}
}

// Export responds with a consistent snapshot of an application. The response is a zip archive, or
// plain NDJSON if the client accepts transfer.MediaType or specifies format=ndjson.
func (h *Handlers) Export(req *wire.Request, app *wire.Application, o ExportOptions) (*wire.Response, error) {
	return h.streamResponse(req, app, func(view *storage.View) (exportFile, error) {
		options := o.For(App{app.Number, app.ID, app.OrganizationName + "/" + app.Name}, req.Time(), h.apps, h.data.Open)
		// Check before streaming starts, while an error can still have an HTTP status.
		if err := options.Check(view); err != nil {
			return exportFile{}, err
		}
		lines := func(ctx context.Context, w io.Writer) error {
			return export.Write(ctx, view, options, transfer.NewWriter(w))
		}
		name := fmt.Sprintf("%s_%s_%d", strings.ToLower(app.OrganizationName), app.Name, req.Time().UnixMilli())
		if strings.EqualFold(req.Query("format"), "ndjson") || strings.Contains(req.Header("Accept"), transfer.MediaType) {
			return exportFile{name + ".ndjson", transfer.MediaType, lines}, nil
		}
		return exportFile{name + ".zip", "application/zip", func(ctx context.Context, w io.Writer) error {
			z := zip.NewWriter(w)
			f, err := z.Create(name + ".ndjson")
			if err == nil {
				err = lines(ctx, f)
			}
			if err != nil {
				// Do not close the zip writer. Without its central directory, the incomplete
				// archive cannot be mistaken for a complete one.
				return err
			}
			return z.Close()
		}}, nil
	})
}

// exportFile describes a streamed export: its file name, its media type and the function that
// writes its content.
type exportFile struct {
	name, mediaType string
	write           func(context.Context, io.Writer) error
}

// streamResponse responds with a file that is generated while the client reads it. The open
// callback receives a storage view and returns the file's name, media type and write function. The
// callback must not retain req.
func (h *Handlers) streamResponse(req *wire.Request, app *wire.Application, open func(*storage.View) (exportFile, error)) (*wire.Response, error) {
	// The export outlives the request's budget. All exports of an organization have one share, because
	// their readers decide how long they last.
	budget := h.cfg.Resources.NewBudget(fairshare.Client{}.For(app.Organization))
	if err := budget.Admit(req.Context(), workingBytes); err != nil {
		return nil, err
	}
	s := &stream{release: budget.Close}
	var err error
	if s.view, err = h.cluster.LongView(req.Context(), app.Number); err != nil {
		s.release()
		return nil, err
	}
	f, err := open(s.view)
	if err != nil {
		s.release()
		return nil, errors.Join(err, s.view.Close())
	}
	s.write = f.write
	s.ctx, s.cancel = context.WithTimeoutCause(fairshare.WithBudget(req.StreamContext(), budget), h.cfg.MaxDuration,
		fault.New(fault.Timeout, "export exceeded the time limit of %s", h.cfg.MaxDuration))
	return wire.Stream(f.mediaType, s).Header("Content-Disposition", attachment(f.name)), nil
}

// stream is a reader that generates an export on demand. Its goroutine starts on the first Read and
// has exited by the time Close returns.
type stream struct {
	ctx     context.Context // stored because io.Reader takes no context
	cancel  context.CancelFunc
	view    *storage.View
	write   func(context.Context, io.Writer) error
	release func()

	once   sync.Once
	closed sync.Once
	pipe   *io.PipeReader
	done   chan struct{}
}

// Read implements io.Reader.
func (s *stream) Read(p []byte) (int, error) {
	s.once.Do(func() {
		var w *io.PipeWriter
		s.pipe, w = io.Pipe()
		s.done = make(chan struct{})
		stop := context.AfterFunc(s.ctx, func() { _ = w.CloseWithError(context.Cause(s.ctx)) }) // CloseWithError always returns nil.
		go func() {
			defer close(s.done)
			defer stop()
			_ = w.CloseWithError(s.fill(w)) // CloseWithError always returns nil. A nil argument makes the reader see io.EOF.
		}()
	})
	if s.pipe == nil {
		return 0, io.ErrClosedPipe
	}
	return s.pipe.Read(p)
}

// fill writes the whole file. It recovers from panics, so that a panic fails only this stream and
// not the node.
func (s *stream) fill(w io.Writer) error {
	buffered := bufio.NewWriterSize(w, 64<<10)
	return panics.Catch(slog.Default(), "export", func() error { return errors.Join(s.write(s.ctx, buffered), buffered.Flush()) })
}

// Close stops the export, even if it is incomplete, and releases its resources. It may be called
// concurrently with Read, which then fails.
func (s *stream) Close() (err error) {
	s.closed.Do(func() {
		s.cancel()
		s.once.Do(func() {}) // Prevent a later Read from starting the goroutine.
		if s.pipe != nil {
			_ = s.pipe.Close() // Closing a pipe always returns nil.
			<-s.done
		}
		err = s.view.Close()
		s.release()
	})
	return err
}
