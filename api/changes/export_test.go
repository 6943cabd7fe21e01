package changes

import (
	"context"
	"net"
)

// WriteToStream writes b to conn in the same way as a stream.
func WriteToStream(ctx context.Context, conn net.Conn, b []byte) error {
	s := &stream{feed: &feed{h: &Handlers{cfg: DefaultConfig()}}, conn: conn}
	return s.write(ctx, b)
}
