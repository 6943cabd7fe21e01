package entity

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"

	"github.com/trellisdb/trellis/internal/fault"
)

// TaskPush is the kind of the task that sends a push notification. The first 16 bytes of its body
// are the notification's ID.
const TaskPush = "push"

// PushTask returns the ID of the task that sends a notification. The ID is a hash, so that a
// client-chosen notification ID cannot collide with the ID of another task.
func PushTask(app AppID, notification ID) ID {
	text := append([]byte("trellis push task 1\x00"), notification[:]...)
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(text, uint32(app)))
	return ID(sum[:16])
}

// Notification states.
const (
	NotificationCreated   = "CREATED"
	NotificationScheduled = "SCHEDULED"
	NotificationStarted   = "STARTED"
	NotificationFinished  = "FINISHED"
	NotificationCanceled  = "CANCELED"
	NotificationExpired   = "EXPIRED"
	NotificationFailed    = "FAILED"
)

// NotificationProperties holds the properties that determine a notification's state. Times are in
// Unix milliseconds, and 0 means not set.
type NotificationProperties struct {
	Error    bool // whether the notification has an errorMessage property
	Canceled bool
	Finished int64
	Started  int64 // time when the server started resolving the notification's recipients
	Expire   int64
	Deliver  int64
	Queued   int64
}

// NotificationState returns the state of a notification at time now, in Unix milliseconds. If
// several states apply, the order of precedence is failed, canceled, finished, started, expired,
// scheduled and created.
func NotificationState(f NotificationProperties, now int64) string {
	switch {
	case f.Error:
		return NotificationFailed
	case f.Canceled:
		return NotificationCanceled
	case f.Finished != 0:
		return NotificationFinished
	case f.Started != 0:
		return NotificationStarted
	case f.Expire != 0 && f.Expire <= now:
		return NotificationExpired
	case f.Deliver != 0, f.Queued != 0:
		return NotificationScheduled
	}
	return NotificationCreated
}

// ReadNotificationProperties extracts the properties that determine a notification's state from its
// stored JSON. It returns a Corrupt error if the JSON cannot be decoded.
func ReadNotificationProperties(properties []byte) (NotificationProperties, error) {
	var p struct {
		ErrorMessage *string  `json:"errorMessage"`
		Canceled     bool     `json:"canceled"`
		Finished     *float64 `json:"finished"`
		Started      *float64 `json:"started"`
		Expire       *float64 `json:"expire"`
		Deliver      *float64 `json:"deliver"`
		Queued       *float64 `json:"queued"`
	}
	if err := json.Unmarshal(properties, &p); err != nil {
		return NotificationProperties{}, fault.Wrap(err, fault.Corrupt, "malformed notification properties")
	}
	f := NotificationProperties{Error: p.ErrorMessage != nil, Canceled: p.Canceled}
	for _, t := range []struct {
		from *float64
		to   *int64
	}{{p.Finished, &f.Finished}, {p.Started, &f.Started}, {p.Expire, &f.Expire}, {p.Deliver, &f.Deliver}, {p.Queued, &f.Queued}} {
		if t.from != nil {
			*t.to = int64(min(max(*t.from, 0), maxTime))
		}
	}
	return f, nil
}

// maxTime caps the timestamps read from JSON properties, so that converting them to int64 cannot
// overflow.
const maxTime = 1 << 62
