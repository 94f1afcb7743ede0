package lifecycle

import "time"

// Clock is the time by which objects expire. It follows the wall clock backwards at once, but accepts a jump forwards only after the
// gateway has run for another day, which leaves time to correct a wrong clock. Sleep and downtime look like jumps, so it keeps ticking
// meanwhile, or a computer that is off every night would never expire anything.
//
// The index stores its encoding.
type Clock struct {
	Millis int64         `cbor:"1,keyasint"`           // since 1970
	Jump   int64         `cbor:"2,keyasint,omitempty"` // the milliseconds that are waiting to be accepted
	Waited time.Duration `cbor:"3,keyasint,omitempty"` // the running time since the jump
}

// tolerance is the largest jump that is accepted at once, in milliseconds. It covers rounding and small corrections.
const tolerance = 5000

// Time returns the reading of c.
func (c Clock) Time() time.Time { return time.UnixMilli(c.Millis) }

// Advance returns c after the gateway has run for the duration ran, by the monotonic clock, and the wall clock shows wall.
func (c Clock) Advance(wall time.Time, ran time.Duration) Clock {
	c.Millis += ran.Milliseconds()
	c.Waited += ran
	if c.Waited >= Day {
		c.Millis += c.Jump
		c.Jump = 0
	}

	behind := wall.UnixMilli() - c.Millis
	switch {
	case behind <= tolerance:
		return Clock{Millis: wall.UnixMilli()}
	case c.Jump == 0:
		return Clock{Millis: c.Millis, Jump: behind}
	}

	// A later jump has to wait for a day of its own.
	c.Jump = min(c.Jump, behind)
	return c
}
