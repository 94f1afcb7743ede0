package report

// Gap is a known reason why a result may lack files, or have old ones. A result with a gap gets no tick.
type Gap struct {
	Kind string `json:"kind"`           // a few lower-case words that scripts can compare, such as "no backup"
	Text string `json:"text"`           // one or more full sentences
	Hint string `json:"hint,omitempty"` // what to do, if there is a remedy
}

// Damage is the kind of a [Gap] that damaged or missing objects at a target have caused.
const Damage = "damage"

// NewerFormat is the kind of a [Gap] that an [ErrVersion] has caused.
const NewerFormat = "newer coffer"

// Distinct returns gaps without repetitions, in their order. Several targets or folders may have the same gap.
func Distinct(gaps []Gap) []Gap {
	var kept []Gap
	seen := make(map[Gap]bool)
	for _, g := range gaps {
		if !seen[g] {
			kept = append(kept, g)
		}
		seen[g] = true
	}
	return kept
}
