package store

func mapMemory(n int) ([]byte, error) { return make([]byte, n), nil }
func unmapMemory([]byte)              {}
