//! Options of an actor type, checked once where the type is registered.

use std::time::Duration;

use clinch_types::limits;

/// When an actor's changes become durable, and so what a crash may lose. Set it with `#[clinch::actor(durability =
/// "..")]`.
///
/// With every setting, KV entries, SQL rows, schedules, queue messages and one-way calls commit before the reply is sent,
/// together with the state. [`crate::Ctx::save`] requests the same for a turn that only changes the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// `"replicated"`: an acknowledged change is never lost. It is on disk at a majority before the reply is sent.
    #[default]
    Replicated,
    /// `"may lose 10s"`: a crash may lose the state's changes of the last 10 seconds, or whatever time is set. The
    /// state is written at this interval, and when the actor sleeps or moves.
    MayLose(Duration),
    /// `"may lose everything"`: the state is a cache. It is never written after creation: sleep, a move or a crash
    /// resets the actor to its initial state.
    MayLoseEverything,
}

/// Options of an actor type.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActorOptions {
    /// Maximum duration of one action. Default: 60 s.
    pub action_timeout: Duration,
    /// Idle time after which the actor goes to sleep; `None` means never. Default: 30 s.
    pub sleep_after: Option<Duration>,
    /// Maximum calls queued for one actor. Default: 1,024.
    pub queue_max: usize,
    /// Maximum size of the encoded state, in bytes. Default: 8 MiB.
    pub state_max: usize,
    /// Maximum body of a raw HTTP request, in bytes. Default: 20 MiB.
    pub request_body_max: usize,
    /// Maximum total size of the KV keys and values of one actor, in bytes. Default: 10 GiB.
    pub kv_max: usize,
    /// Maximum size of the SQL database of one actor, in bytes. Default: 10 GiB.
    pub sql_max: usize,
    /// Maximum duration of the SQL migrations that run when an actor wakes. Default: 60 s.
    pub migrate_timeout: Duration,
    /// What a crash may lose. Default: nothing.
    pub durability: Durability,
    /// Whether a call may reenter an actor that waits for it, if the call needs no `&mut self`. It sees the state as it
    /// was before the waiting turn. Default: no; such calls fail with `actor.deadlock`.
    pub reentrant: bool,
    /// The region in which new actors live, unless their caller asks for another one. Default: the region of the caller. It has no
    /// effect in a cluster without this region.
    pub region: Option<&'static str>,
    /// Maximum duration of `vars`. Default: 5 s.
    pub vars_timeout: Duration,
    /// How long `run` and spawned work may continue after the actor stops. Default: 15 s.
    pub background_timeout: Duration,
    /// Maximum duration of `before_connect`, `conn_state`, `on_connect` and `on_websocket` together. Default: 5 s.
    pub connect_timeout: Duration,
    /// Maximum duration of `on_disconnect`. Default: 5 s.
    pub disconnect_timeout: Duration,
    /// Maximum duration of `create`. Default: 5 s.
    pub create_timeout: Duration,
    /// Maximum duration of `on_create`. Default: 5 s.
    pub on_create_timeout: Duration,
    /// Maximum duration of `on_wake`. Default: 5 s.
    pub on_wake_timeout: Duration,
    /// Maximum duration of `on_sleep`. Default: 5 s.
    pub on_sleep_timeout: Duration,
    /// Maximum duration of `on_destroy`. Default: 5 s.
    pub on_destroy_timeout: Duration,
}

impl Default for ActorOptions {
    fn default() -> Self {
        let hook = Duration::from_secs(5);
        Self {
            action_timeout: Duration::from_secs(60),
            sleep_after: Some(Duration::from_secs(30)),
            queue_max: limits::ACTOR_QUEUE_MAX,
            state_max: limits::STATE_MAX,
            request_body_max: limits::HTTP_BODY_MAX,
            kv_max: limits::KV_MAX,
            sql_max: limits::KV_MAX,
            migrate_timeout: Duration::from_secs(60),
            durability: Durability::default(),
            reentrant: false,
            region: None,
            vars_timeout: hook,
            background_timeout: Duration::from_secs(15),
            connect_timeout: hook,
            disconnect_timeout: hook,
            create_timeout: hook,
            on_create_timeout: hook,
            on_wake_timeout: hook,
            on_sleep_timeout: hook,
            on_destroy_timeout: hook,
        }
    }
}

/// Why the options of an actor type are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// A time limit of zero: every call would fail.
    #[error("{option} is zero, it must be greater than zero")]
    Zero {
        /// The name of the option.
        option: &'static str,
    },
    /// A value outside the allowed range.
    #[error("{option} is {value}, it must be between 1 and {max}")]
    Range {
        /// The name of the option.
        option: &'static str,
        /// The given value.
        value: usize,
        /// The maximum.
        max: usize,
    },
}

/// Upper bound of `queue_max`: queued calls hold their arguments in memory.
const QUEUE_MAX: usize = 1 << 20;

/// Upper bound of `request_body_max`. Bodies are streamed, so it bounds time, not memory.
const REQUEST_BODY_MAX: usize = 1 << 40;
/// Upper bound of `kv_max` and `sql_max`.
const KV_MAX: usize = 1 << 40;

impl ActorOptions {
    /// Checks the options and returns them.
    ///
    /// # Errors
    /// Names the first option that is out of range, its value and its bound.
    pub fn validate(self) -> Result<Self, OptionsError> {
        let times = [
            ("action_timeout", Some(self.action_timeout)),
            ("sleep_after", self.sleep_after),
            ("vars_timeout", Some(self.vars_timeout)),
            ("migrate_timeout", Some(self.migrate_timeout)),
            ("background_timeout", Some(self.background_timeout)),
            (
                "durability",
                match self.durability {
                    Durability::MayLose(time) => Some(time),
                    Durability::Replicated | Durability::MayLoseEverything => None,
                },
            ),
            ("connect_timeout", Some(self.connect_timeout)),
            ("disconnect_timeout", Some(self.disconnect_timeout)),
            ("create_timeout", Some(self.create_timeout)),
            ("on_create_timeout", Some(self.on_create_timeout)),
            ("on_wake_timeout", Some(self.on_wake_timeout)),
            ("on_sleep_timeout", Some(self.on_sleep_timeout)),
            ("on_destroy_timeout", Some(self.on_destroy_timeout)),
        ];
        for (option, time) in times {
            if time.is_some_and(|time| time.is_zero()) {
                return Err(OptionsError::Zero { option });
            }
        }
        let sizes = [
            ("queue_max", self.queue_max, QUEUE_MAX),
            ("state_max", self.state_max, limits::STATE_MAX),
            ("request_body_max", self.request_body_max, REQUEST_BODY_MAX),
            ("kv_max", self.kv_max, KV_MAX),
            ("sql_max", self.sql_max, KV_MAX),
        ];
        for (option, value, max) in sizes {
            if value == 0 || value > max {
                return Err(OptionsError::Range { option, value, max });
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_sound() {
        assert_eq!(ActorOptions::default().validate(), Ok(ActorOptions::default()));
    }

    /// Sets one of the time limits.
    type SetTime = fn(&mut ActorOptions, Duration);
    /// Sets one of the sizes.
    type SetSize = fn(&mut ActorOptions, usize);

    #[test]
    fn every_time_limit_must_be_more_than_nothing() {
        let times: [(&str, SetTime); 12] = [
            ("action_timeout", |o, t| o.action_timeout = t),
            ("sleep_after", |o, t| o.sleep_after = Some(t)),
            ("durability", |o, t| o.durability = Durability::MayLose(t)),
            ("vars_timeout", |o, t| o.vars_timeout = t),
            ("background_timeout", |o, t| o.background_timeout = t),
            ("connect_timeout", |o, t| o.connect_timeout = t),
            ("disconnect_timeout", |o, t| o.disconnect_timeout = t),
            ("create_timeout", |o, t| o.create_timeout = t),
            ("on_create_timeout", |o, t| o.on_create_timeout = t),
            ("on_wake_timeout", |o, t| o.on_wake_timeout = t),
            ("on_sleep_timeout", |o, t| o.on_sleep_timeout = t),
            ("on_destroy_timeout", |o, t| o.on_destroy_timeout = t),
        ];
        for (option, set) in times {
            let mut options = ActorOptions::default();
            set(&mut options, Duration::from_nanos(1));
            assert!(options.clone().validate().is_ok(), "{option}");
            set(&mut options, Duration::ZERO);
            assert_eq!(options.validate(), Err(OptionsError::Zero { option }));
        }
    }

    #[test]
    fn every_size_is_bounded_on_both_sides_and_the_error_names_value_and_bound() {
        let sizes: [(&str, usize, SetSize); 4] = [
            ("queue_max", QUEUE_MAX, |o, n| o.queue_max = n),
            ("state_max", limits::STATE_MAX, |o, n| o.state_max = n),
            ("kv_max", KV_MAX, |o, n| o.kv_max = n),
            ("request_body_max", REQUEST_BODY_MAX, |o, n| {
                o.request_body_max = n
            }),
        ];
        for (option, max, set) in sizes {
            let mut options = ActorOptions::default();
            for good in [1, max] {
                set(&mut options, good);
                assert!(options.clone().validate().is_ok(), "{option} = {good}");
            }
            for value in [0, max + 1] {
                set(&mut options, value);
                let error = options.clone().validate().unwrap_err();
                assert_eq!(error, OptionsError::Range { option, value, max });
                let text = error.to_string();
                assert!(
                    text.contains(&value.to_string()) && text.contains(&max.to_string()),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn options_out_of_range_are_refused_by_name() {
        let zero = ActorOptions {
            on_wake_timeout: Duration::ZERO,
            ..ActorOptions::default()
        };
        assert_eq!(
            zero.validate(),
            Err(OptionsError::Zero {
                option: "on_wake_timeout"
            })
        );
        let value = limits::STATE_MAX + 1;
        let big = ActorOptions {
            state_max: value,
            ..ActorOptions::default()
        };
        assert_eq!(
            big.validate(),
            Err(OptionsError::Range {
                option: "state_max",
                value,
                max: limits::STATE_MAX
            })
        );
        let never = ActorOptions {
            sleep_after: None,
            ..ActorOptions::default()
        };
        assert!(never.validate().is_ok());
    }
}
