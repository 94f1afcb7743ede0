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

	Wall int64 `cbor:"4,keyasint,omitempty"` // the last reading of the wall clock, like Millis
	Leap int64 `cbor:"5,keyasint,omitempty"` // its reading after the last single jump above [LongAbsence], unless that has been undone
}

// tolerance is the largest jump that is accepted at once, in milliseconds. It covers rounding and small corrections.
const tolerance = 5000

// LongAbsence is the longest time for which a computer is expected to be off. It covers a vacation, but not a date that is wrong by a
// month. It only decides whether to warn, since shorter jumps wait just as long.
const LongAbsence = 25 * Day

// IsDoubtful reports whether c has yet to accept a single jump above [LongAbsence]. The size of its lag would not tell, because the
// nights add up to weeks on a computer that runs for an hour a day.
func (c Clock) IsDoubtful() bool { return c.Leap > c.Millis }

// Time returns the reading of c.
func (c Clock) Time() time.Time { return time.UnixMilli(c.Millis) }

// Advance returns c after the gateway has run for the duration ran, by the monotonic clock, and the wall clock shows wall.
func (c Clock) Advance(wall time.Time, ran time.Duration) Clock {
	now := wall.UnixMilli()
	leap := c.Leap
	switch {
	case now-max(c.Wall, c.Millis) > LongAbsence.Milliseconds():
		leap = now
	case now < leap-Day.Milliseconds():
		leap = 0
	}

	c = c.follow(now, ran)
	c.Wall = now
	if c.Jump > 0 {
		c.Leap = leap
	}
	return c
}

// follow is the part of [Clock.Advance] that moves the reading towards wall.
func (c Clock) follow(wall int64, ran time.Duration) Clock {
	c.Millis += ran.Milliseconds()
	c.Waited += ran
	if c.Waited >= Day {
		c.Millis += c.Jump
		c.Jump = 0
	}

	behind := wall - c.Millis
	switch {
	case behind <= tolerance:
		return Clock{Millis: wall}
	case c.Jump == 0:
		return Clock{Millis: c.Millis, Jump: behind}
	}

	// A later jump has to wait for a day of its own.
	c.Jump = min(c.Jump, behind)
	return c
}
