package meshstore

import (
	"syscall"
	"time"
	"unsafe"
)

// uptime is the time since a fixed moment. Unlike Go's monotonic clock it includes time in which the machine was suspended.
func uptime() time.Duration {
	const clockBoottime = 7
	var now syscall.Timespec
	// This fails only for an unknown clock, and Go needs a kernel that knows this one.
	_, _, _ = syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano())
}
