package push

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Host provides the engine with access to the local node.
type Host interface {
	// LedPartitions returns the partitions that the node currently believes it leads. Leads reports
	// whether p is one of those partitions.
	LedPartitions() []entity.Partition
	Leads(p entity.Partition) bool
	// Residences returns the immutable residence records of a partition. It does not block.
	Residences(p entity.Partition) map[entity.AppID]entity.Residence
	// View returns a read-only view of the partition's locally applied state. The caller must close
	// the view.
	View(p entity.Partition) (*storage.View, error)
	// Propose replicates a command through Raft in the application's partition and returns its
	// outcome.
	Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error)
	// Protocol returns the cluster's protocol version.
	Protocol() uint32
	// Organization returns the ID of the organization that owns app, or the zero ID if the owner is
	// unknown.
	Organization(app entity.AppID) entity.ID
}

// Targets finds the devices to which notifications are sent. Implementations must be safe for
// concurrent use.
type Targets interface {
	// Devices returns up to limit of a notification's target devices, starting at position, or at
	// the beginning if position is nil. After the last page, next is nil. Every device that remains
	// a target throughout the scan is returned at least once. If Devices returns an error because
	// the target is invalid, the engine marks the notification as failed and stores the error's
	// message in it.
	Devices(ctx context.Context, v *storage.View, app entity.AppID, pathQuery, filters []byte, useGraph bool, position []byte, limit int) (devices []entity.Recipient, next []byte, err error)
	// Reaches reports whether a user's notifications go to a device. Devices applies the same check.
	Reaches(v *storage.View, app entity.AppID, user, device entity.Seq) (bool, error)
	// DevicesWithToken returns up to limit devices that store the token in the given property. The
	// token must be given in its display form; see provider.Token.Display. A device matches
	// regardless of how its copy of the token is encoded.
	DevicesWithToken(ctx context.Context, v *storage.View, app entity.AppID, property, token string, limit int) ([]entity.Entity, error)
}

// Secrets decrypts the sealed secrets of notifiers.
type Secrets interface {
	Open(owner entity.ID, kind byte, sealed []byte) ([]byte, error)
}

// Task describes a background task that delivers a notification (entity.TaskPush). It is the input
// to [Engine.Step].
type Task struct {
	App       entity.AppID
	Partition entity.Partition
	Body      []byte
	Attempts  int    // number of consecutive failed steps
	LastError string // text of the last failed step's error
	Now       time.Time
	// BatchSize returns the number of items that the step should process, given the default batch
	// size. The result is smaller than the default if earlier steps exceeded their work budget. If
	// BatchSize is nil, the default is used.
	BatchSize func(usual int) int
}

// Step is the result of a task step. It specifies an operation to apply to the partition, and
// either finishes the task or schedules the next step. A zero NotBefore means immediately.
type Step struct {
	Effect    command.Op
	Finish    bool
	NotBefore time.Time
	Body      []byte
}

// These variables describe the collections that the engine writes to.
var (
	notifications = command.Rules{Collection: "notifications", Type: "notification"}
	receipts      = command.Rules{Collection: "receipts", Type: "receipt"}
	devices       = command.Rules{Collection: "devices", Type: "device", Unique: []string{"name"}}
)

const notifiers = "notifiers"
