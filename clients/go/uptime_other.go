//go:build !linux

package meshstore

import "time"

var processStart = time.Now()

// uptime is the time since a fixed moment. The monotonic clock may stop while the machine is suspended, and the wall clock may be
// set back, so it returns the larger of the two readings.
func uptime() time.Duration {
	monotonic, wall := time.Since(processStart), time.Since(processStart.Round(0))
	if wall > monotonic {
		return wall
	}
	return monotonic
}
