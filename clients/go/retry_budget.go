package meshstore

import (
	"context"
	"time"
)

const (
	// maxRetryTokens is how many tokens a retry budget can save.
	maxRetryTokens = 32
	// retryProbeInterval is how long it takes until one call may retry without a token, to find out whether the overload is over.
	retryProbeInterval = 100 * time.Millisecond
)

// retryBudget keeps retries from multiplying the load of an overloaded store. A call that was refused because of overload needs a
// token to try again, and each call that succeeds adds one.
type retryBudget struct {
	tokens chan struct{}
	// firstInLine is held by the call that gets the next token.
	firstInLine semaphore
}

func newRetryBudget() retryBudget {
	budget := retryBudget{tokens: make(chan struct{}, maxRetryTokens), firstInLine: newSemaphore()}
	for i := 0; i < maxRetryTokens; i++ {
		budget.recordSuccess()
	}
	return budget
}

func (b retryBudget) recordSuccess() {
	select {
	case b.tokens <- struct{}{}:
	default:
	}
}

// take waits until a call may retry, and returns false if the context ends first.
func (b retryBudget) take(ctx context.Context) bool {
	select {
	case <-b.tokens:
		return true
	default:
	}
	if !b.firstInLine.acquire(ctx) {
		return false
	}
	defer b.firstInLine.release()
	probe := time.NewTimer(retryProbeInterval)
	defer probe.Stop()
	select {
	case <-b.tokens:
	case <-probe.C:
	case <-ctx.Done():
		return false
	}
	return true
}
