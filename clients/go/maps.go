// Functions on maps, which the standard library of Go 1.19 lacks.

package meshstore

import "sort"

func sortedKeys[V any](items map[string]V) []string {
	keys := make([]string, 0, len(items))
	for key := range items {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	return keys
}

// sortedValues returns the values in the order of their keys.
func sortedValues[V any](items map[string]V) []V {
	return convertAll(sortedKeys(items), func(key string) V { return items[key] })
}

// cloneMap never returns nil.
func cloneMap[V any](items map[string]V) map[string]V {
	clone := make(map[string]V, len(items))
	for key, value := range items {
		clone[key] = value
	}
	return clone
}

// withEntry returns a copy that has this entry.
func withEntry[V any](items map[string]V, key string, value V) map[string]V {
	clone := cloneMap(items)
	clone[key] = value
	return clone
}

// withoutEntry returns a copy that lacks this key.
func withoutEntry[V any](items map[string]V, key string) map[string]V {
	clone := cloneMap(items)
	delete(clone, key)
	return clone
}

func equalMaps[V comparable](a, b map[string]V) bool {
	for key, value := range a {
		if other, ok := b[key]; !ok || other != value {
			return false
		}
	}
	return len(a) == len(b)
}
