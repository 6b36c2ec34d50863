// A value that goroutines share, and whose changes they can wait for.

package meshstore

import "sync"

// observable holds a value. Readers get a shallow copy, so data that the value refers to must be replaced, never modified. The zero
// value is ready for use.
type observable[T any] struct {
	mu    sync.Mutex
	value T
	// changed is nil while nobody has read this value.
	changed chan struct{}
}

// get returns the value, and a channel that is closed at its next change.
func (o *observable[T]) get() (T, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.changed == nil {
		o.changed = make(chan struct{})
	}
	return o.value, o.changed
}

func (o *observable[T]) set(value T) {
	o.update(func(current *T) bool {
		*current = value
		return true
	})
}

// update calls change under the lock. change reports whether it has modified the value.
func (o *observable[T]) update(change func(*T) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if change(&o.value) && o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}
