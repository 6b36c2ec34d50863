package meshstore

import (
	"context"
	"testing"
)

func TestARetryBudgetSavesALimitedNumberOfSuccesses(t *testing.T) {
	budget := newRetryBudget()
	for i := 0; i < 10*maxRetryTokens; i++ {
		budget.recordSuccess()
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*retryProbeInterval)
	defer cancel()
	retries := 0
	for ctx.Err() == nil && budget.take(ctx) {
		retries++
	}
	if retries < maxRetryTokens || retries > maxRetryTokens+5 {
		t.Fatalf("%d retries, want %d and up to 5 probes", retries, maxRetryTokens)
	}
}
