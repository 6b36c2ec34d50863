package storage

import "reflect"

// Logger is the application's logger. The storage writes to it when it opens and closes, and when a call fails for a reason other
// than a missing record. It may be
//
//   - a *zap.Logger, a *slog.Logger, or anything else with methods Info and Error that take a message and optional fields;
//   - anything with methods Infof and Errorf, such as a *zap.SugaredLogger or a logger of logrus;
//   - anything with a method Printf, such as a *log.Logger;
//   - nil, to log nothing.
//
// Logger declares no methods, because zap's method signatures use zap types, and this module does not depend on zap.
type Logger = any

// logger writes messages at two levels.
type logger struct {
	info, error func(message string)
}

func adaptLogger(given Logger) (logger, error) {
	if isNil(given) {
		return logger{func(string) {}, func(string) {}}, nil
	}
	if info, failure := messageMethod(given, "Info"), messageMethod(given, "Error"); info != nil && failure != nil {
		return logger{info, failure}, nil
	}
	switch given := given.(type) {
	case interface {
		Infof(string, ...any)
		Errorf(string, ...any)
	}:
		return logger{unformatted(given.Infof), unformatted(given.Errorf)}, nil
	case interface{ Printf(string, ...any) }:
		return logger{unformatted(given.Printf), unformatted(given.Printf)}, nil
	}
	return logger{}, invalid("logger", "cannot log to a %T: give a logger of zap, slog, logrus or log, or nil", given)
}

// messageMethod returns a method like func(message string, fields ...T) for any T, or nil if there is none of this name.
func messageMethod(receiver any, name string) func(string) {
	method := reflect.ValueOf(receiver).MethodByName(name)
	if !method.IsValid() || !method.Type().IsVariadic() || method.Type().NumIn() != 2 || method.Type().In(0) != reflect.TypeOf("") {
		return nil
	}
	return func(message string) { method.Call([]reflect.Value{reflect.ValueOf(message)}) }
}

func unformatted(printf func(string, ...any)) func(string) {
	return func(message string) { printf("%s", message) }
}
