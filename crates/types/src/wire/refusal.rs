//! The refusals that have no code of their own. All releases recognise them by their words.

/// Why a peer has refused a request, where its code does not tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalReason {
    /// The sender is no longer a node of the cluster. The message ends with the words.
    SenderRemoved,
    /// A later process has the node id of the sender. The words are the whole message.
    SenderSuperseded,
    /// The peer cannot decode the call, as when it does not know the operation. The message contains the words.
    UnreadableCall,
}

impl RefusalReason {
    /// The words for the message of the refusal.
    pub fn words(self) -> &'static str {
        match self {
            Self::SenderRemoved => "was removed from the cluster",
            Self::SenderSuperseded => "a later process has the id of the sender",
            Self::UnreadableCall => "a call that cannot be read",
        }
    }

    /// The reason in the message of a refusal.
    pub fn decode(message: &str) -> Option<Self> {
        if message.ends_with(Self::SenderRemoved.words()) {
            Some(Self::SenderRemoved)
        } else if message == Self::SenderSuperseded.words() {
            Some(Self::SenderSuperseded)
        } else {
            message
                .contains(Self::UnreadableCall.words())
                .then_some(Self::UnreadableCall)
        }
    }
}
