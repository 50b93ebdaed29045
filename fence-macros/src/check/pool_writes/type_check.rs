//! Generates the type check of a call's argument or receiver. The spans are the user's, so that the
//! finding, and any other error about the expression, points at it.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::quote_spanned;

use crate::{check::body::is_punct, function::params::ends};

pub(super) struct TypeCheck {
    pub(super) access: Access,
    pub(super) severity: Severity,
}

/// How a check gets the type.
pub(super) enum Access {
    /// The value passes through the check.
    Value,
    /// The same, for the `value` in the argument `&mut *value`.
    DereferencedValue,
    /// The check borrows this variable or field before the call, so that nothing is moved.
    Borrow(Vec<TokenTree>),
    /// The expression is a variable whose type is known, so the check does not touch it.
    None,
}

/// What a check reports.
#[derive(Clone, Copy)]
pub(super) enum Severity {
    /// A pool is an error, even with `#[allow(deprecated)]`.
    Error,
    /// A pool is an error. So is a wrapper of one, or a pooled connection, unless it is allowed.
    ErrorOrAllowable,
    /// All of those are errors, unless they are allowed.
    Allowable,
    /// The fenced pool's write is not part of the transaction around it. It can be allowed.
    OutsideTransaction,
}

impl TypeCheck {
    pub(super) fn allowable(access: Access) -> Self {
        Self { access, severity: Severity::Allowable }
    }

    /// What remains of the check for a value that is made from the fenced pool. Nothing is wrong
    /// with it, but an `#[expect(deprecated)]` on the call is still fulfilled.
    pub(super) fn only_if_allowed(self, is_allowed: bool) -> Option<Self> {
        let is_allowable = !matches!(self.severity, Severity::Error);
        (is_allowed && is_allowable).then(|| Self::allowable(self.access))
    }

    /// The argument with its check. `span` is that of the parentheses.
    pub(super) fn around_argument(
        &self,
        argument: TokenStream,
        span: Span,
        is_allowed: bool,
    ) -> TokenStream {
        let mut tokens = Vec::from_iter(argument);
        tokens.pop_if(|last| is_punct(Some(last), ','));
        let argument = TokenStream::from_iter(tokens);
        let reports = self.reports("executor", span, is_allowed);
        let (first, last) = ends(&argument);
        let value = quote_spanned!(last=> .value());
        match &self.access {
            Access::Value => quote_spanned!(first=> fence_ask(#argument) #reports #value),
            Access::DereferencedValue => {
                quote_spanned!(last=> #argument.fence_ask() #reports #value)
            }
            Access::Borrow(place) => {
                quote_spanned!(span=> { fence_ask_type(&#(#place)*) #reports #value; #argument })
            }
            Access::None => quote_spanned!(span=> { fence_ask(()) #reports #value; #argument }),
        }
    }

    /// Adds the check to the method call that `out` ends in.
    pub(super) fn around_receiver(&self, out: &mut Vec<TokenTree>, is_allowed: bool) {
        let dot = out.len() - 3;
        if let Access::Borrow(place) = &self.access {
            let span = out[dot - 1].span();
            let reports = self.reports("receiver", span, is_allowed);
            let call = out.split_off(dot - place.len());
            // Unlike a block, `then` lets the call's temporaries live to the end of the statement.
            out.extend(quote_spanned!(span=> #(#place)*.fence_ask_type() #reports.then(#(#call)*)));
        } else if let Access::None = self.access {
            let span = out[dot - 1].span();
            let reports = self.reports("receiver", span, is_allowed);
            let call = out.split_off(dot - 1);
            out.extend(quote_spanned!(span=> fence_ask(()) #reports.then(#(#call)*)));
        } else {
            let span = out[dot + 1].span();
            let reports = self.reports("receiver", span, is_allowed);
            out.splice(dot..dot, quote_spanned!(span=> .fence_ask() #reports.value()));
        }
    }

    /// The calls that cause the errors. `role` is what the checked value is to the call.
    fn reports(&self, role: &str, span: Span, is_allowed: bool) -> TokenStream {
        let verb = if is_allowed { "allow" } else { "refuse" };
        let allowable = |role: &str| {
            let method = Ident::new(&format!("{verb}_{role}"), span);
            quote_spanned!(span=> .#method())
        };
        let refuse = quote_spanned!(span=> .refuse_pool());
        match self.severity {
            Severity::Error => refuse,
            Severity::ErrorOrAllowable => TokenStream::from_iter([refuse, allowable(role)]),
            Severity::Allowable => allowable(role),
            Severity::OutsideTransaction => allowable("fenced_pool"),
        }
    }
}
