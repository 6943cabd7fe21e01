package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// http2AttackPrefix starts the names of the attacks that use HTTP/2, which requires TLS.
	http2AttackPrefix = "http2-"
	// attackStreams is the number of streams that an attack keeps open on a connection.
	attackStreams = 100
	// finalStream is the ID of the ordinary request that follows the frames of an attack. Its
	// response shows that the server has accepted those frames.
	finalStream = 1<<20 + 1
	// headerTableBytes is the initial size of HPACK's dynamic table.
	headerTableBytes = 4096
)

// frameScript builds everything that a client sends on one HTTP/2 connection.
type frameScript struct {
	*http2.Framer
	headers *hpack.Encoder
	block   bytes.Buffer // output of headers
}

// open starts a stream. Only a POST request has a body.
func (s *frameScript) open(stream uint32, method, path string, fields ...hpack.HeaderField) error {
	s.block.Reset()
	pseudo := []hpack.HeaderField{{Name: ":method", Value: method}, {Name: ":scheme", Value: "https"}, {Name: ":authority", Value: "127.0.0.1"}, {Name: ":path", Value: path}}
	for _, field := range append(pseudo, fields...) {
		if err := s.headers.WriteField(field); err != nil {
			return err
		}
	}
	return s.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: s.block.Bytes(), EndHeaders: true, EndStream: method != http.MethodPost})
}

// http2Plan returns a plan whose connections each send the frames that write produces for the given
// number of streams, which request the given path. The client never opens its flow control window.
func (e *attackEnv) http2Plan(ctx context.Context, streams uint32, write func(s *frameScript, stream uint32, path string) error) (attackPlan, error) {
	const pages = "pages?limit=200"
	out := bytes.NewBufferString(http2.ClientPreface)
	s := &frameScript{Framer: http2.NewFramer(out, nil)}
	s.headers = hpack.NewEncoder(&s.block)
	err := s.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize})
	for i := range streams {
		err = errors.Join(err, write(s, 2*i+1, e.sandbox.Path()+"/"+pages))
	}
	err = errors.Join(err, s.open(finalStream, http.MethodGet, "/status"), e.createPages(ctx))
	return attackPlan{
		Requests: [][]byte{out.Bytes()}, Connections: 10, Read: readFrames, Hold: unreadHold,
		probes: []probe{succeeds(e.sandbox, http.MethodGet, pages, "", `"text":"x x`)},
	}, err
}

// finalStatus reads frames until the response to finalStream, and returns its status.
func finalStatus(r io.Reader) string {
	framer := http2.NewFramer(nil, r)
	framer.ReadMetaHeaders = hpack.NewDecoder(headerTableBytes, nil)
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return "no response"
		}
		switch f := frame.(type) {
		case *http2.GoAwayFrame:
			return fmt.Sprint("GOAWAY ", f.ErrCode)
		case *http2.RSTStreamFrame:
			if f.StreamID == finalStream || f.ErrCode == http2.ErrCodeProtocol {
				return fmt.Sprint("RST_STREAM ", f.ErrCode)
			}
		case *http2.MetaHeadersFrame:
			if f.StreamID == finalStream {
				return f.PseudoValue("status")
			}
		}
	}
}

func http2UnreadAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	padding := hpack.HeaderField{Name: "x-padding", Value: strings.Repeat("x", 3500)} // A repetition takes one byte.
	return e.http2Plan(ctx, attackStreams, func(s *frameScript, stream uint32, path string) error {
		return s.open(stream, http.MethodGet, path, padding, padding, padding, padding)
	})
}

func http2BodiesAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	return e.http2Plan(ctx, attackStreams, func(s *frameScript, stream uint32, path string) error {
		return errors.Join(s.open(stream, http.MethodPost, path), s.WriteData(stream, false, bytes.Repeat([]byte(" "), 600)))
	})
}

func http2ResetsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	plan, err := e.http2Plan(ctx, 4*attackStreams, func(s *frameScript, stream uint32, path string) error {
		return errors.Join(s.open(stream, http.MethodGet, path), s.WriteRSTStream(stream, http2.ErrCodeCancel), s.WritePing(false, [8]byte{}))
	})
	plan.Hold = 0
	return plan, err
}
