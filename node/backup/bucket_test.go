package backup

import (
	"bytes"
	"errors"
	"io"
	"math"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
)

func TestPartSizeLeavesRoomForGrowth(t *testing.T) {
	for _, tc := range []struct{ expected, want int64 }{
		{0, 8 << 20}, {19 << 30, 8 << 20}, {20 << 30, 9 << 20}, {1 << 40, 420 << 20}, {math.MaxInt64, 5 << 30},
	} {
		if got := partSize(tc.expected); got != tc.want {
			t.Errorf("partSize(%d) = %d, want %d", tc.expected, got, tc.want)
		}
	}
}

func openTestBucket(t *testing.T) (*objectstest.Server, Bucket) {
	server := objectstest.Start(t, "parts")
	client, err := objects.Open(server.Config("parts"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return server, Bucket{Client: client}
}

// TestExpectedSizeSelectsEqualParts relies on the server to reject unequal parts.
func TestExpectedSizeSelectsEqualParts(t *testing.T) {
	server, bucket := openTestBucket(t)
	content := bytes.Repeat([]byte("0123456789"), 1_800_000)
	err := bucket.Write(t.Context(), "large", 20<<30, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	// The content needs two parts of 9 MiB, but three of the minimum size.
	if requests, _ := server.Requests(); requests != 4 {
		t.Errorf("got %d requests, want a start, two parts and a completion", requests)
	}
	if !bytes.Equal(server.Object(t, "parts", "large"), content) {
		t.Error("the object differs from the written content")
	}
}

func TestLatePartsKeepTheirSize(t *testing.T) {
	server, bucket := openTestBucket(t)
	upload, err := bucket.Client.StartUpload(t.Context(), "large")
	if err != nil {
		t.Fatal(err)
	}
	w := &partWriter{ctx: t.Context(), client: bucket.Client, key: "large", upload: upload, size: 10}
	w.done = make([]objects.Part, objects.MaxParts-2)
	_, err = w.Write(make([]byte, 2*w.size))
	if err := errors.Join(err, w.send()); err != nil {
		t.Fatal(err)
	}
	_, err = w.Write(make([]byte, w.size))
	if err == nil {
		t.Fatal("the writer accepted more than the maximum number of parts")
	}
	if !strings.Contains(err.Error(), "exceeds 10000 parts") {
		t.Errorf("got %v, want an error about the number of parts", err)
	}
	if requests, _ := server.Requests(); requests != 3 {
		t.Errorf("got %d requests, want a start and two parts", requests)
	}
}
