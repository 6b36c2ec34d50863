package meshstore

import (
	"context"
	"testing"
	"time"

	pb "meshstore/meshstorev1"
)

func TestLateCallsAreRefusedOnlyWhileMoreThanABatchIsQueued(t *testing.T) {
	stream := &callStream{waiting: map[uint64]*pendingCall{}}
	c := &connection{current: stream}
	add := func(patience time.Duration) *pendingCall {
		request := &pb.MultiplexedCall{Request: make([]byte, maxMultiplexedBytes/2)}
		call := &pendingCall{request: request, sendBy: time.Now().Add(patience), done: make(chan struct{})}
		c.enqueue(context.Background(), call)
		return call
	}

	add(-time.Second)
	add(-time.Second)
	if batch, _ := c.nextBatch(stream); len(batch.Calls) != 2 {
		t.Fatalf("after a pause %d calls were sent", len(batch.Calls))
	}

	late, first, second := add(-time.Second), add(time.Hour), add(time.Hour)
	add(time.Hour)
	c.nextBatch(stream)
	if late.sent || late.err == nil || late.err.Cause != CauseOverloaded || late.err.MayHaveApplied {
		t.Errorf("the late call: sent %v, error %v", late.sent, late.err)
	}
	if !first.sent || !second.sent {
		t.Error("the calls that were in time were not sent")
	}
}
