//! Boolean expressions over any kind of leaf.

use std::fmt::{self, Display};

use super::Truth;

/// Build expressions with [`Self::all`], [`Self::any`] and `!`, which fold constants and flatten nested
/// lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expression<T> {
    Constant(bool),
    Leaf(T),
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
}

impl<T> Expression<T> {
    pub fn all(operands: impl IntoIterator<Item = Self>) -> Self {
        let mut kept = Vec::new();
        for operand in operands {
            match operand {
                Self::Constant(true) => {}
                Self::Constant(false) => return operand,
                Self::And(nested) => kept.extend(nested),
                _ => kept.push(operand),
            }
        }
        if kept.len() > 1 { Self::And(kept) } else { kept.pop().unwrap_or(Self::Constant(true)) }
    }

    pub fn any(operands: impl IntoIterator<Item = Self>) -> Self {
        let mut kept = Vec::new();
        for operand in operands {
            match operand {
                Self::Constant(false) => {}
                Self::Constant(true) => return operand,
                Self::Or(nested) => kept.extend(nested),
                _ => kept.push(operand),
            }
        }
        if kept.len() > 1 { Self::Or(kept) } else { kept.pop().unwrap_or(Self::Constant(false)) }
    }

    pub(crate) fn truth(&self, of_leaf: &impl Fn(&T) -> Truth) -> Truth {
        let (operands, decisive) = match self {
            Self::Constant(value) => return Truth::from(*value),
            Self::Leaf(leaf) => return of_leaf(leaf),
            Self::Not(operand) => return !operand.truth(of_leaf),
            Self::And(operands) => (operands, Truth::False),
            Self::Or(operands) => (operands, Truth::True),
        };
        let mut result = !decisive;
        for operand in operands {
            match operand.truth(of_leaf) {
                Truth::Unknown => result = Truth::Unknown,
                truth if truth == decisive => return truth,
                _ => {}
            }
        }
        result
    }

    /// Replaces each leaf by an expression.
    pub(crate) fn substitute<U, E>(
        &self,
        replace: &dyn Fn(&T) -> Result<Expression<U>, E>,
    ) -> Result<Expression<U>, E> {
        let each = |operands: &[Self]| -> Result<Vec<_>, E> {
            operands.iter().map(|operand| operand.substitute(replace)).collect()
        };
        Ok(match self {
            Self::Constant(value) => Expression::Constant(*value),
            Self::Leaf(leaf) => replace(leaf)?,
            Self::Not(operand) => !operand.substitute(replace)?,
            Self::And(operands) => Expression::all(each(operands)?),
            Self::Or(operands) => Expression::any(each(operands)?),
        })
    }

    pub(crate) fn leaves(&self) -> Vec<&T> {
        match self {
            Self::Constant(_) => Vec::new(),
            Self::Leaf(leaf) => vec![leaf],
            Self::Not(operand) => operand.leaves(),
            Self::And(operands) | Self::Or(operands) => operands.iter().flat_map(Self::leaves).collect(),
        }
    }

    /// Returns the expressions that must all be true for this one to be true.
    pub(crate) fn requirements(&self) -> &[Self] {
        match self {
            Self::Constant(true) => &[],
            Self::And(operands) => operands,
            _ => std::slice::from_ref(self),
        }
    }

    /// Returns the alternatives of this expression. The expression is true if at least one of them is true.
    pub(crate) fn alternatives(&self) -> &[Self] {
        match self {
            Self::Constant(false) => &[],
            Self::Or(operands) => operands,
            _ => std::slice::from_ref(self),
        }
    }
}

impl<T> std::ops::Not for Expression<T> {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::Constant(value) => Self::Constant(!value),
            Self::Not(operand) => *operand,
            _ => Self::Not(Box::new(self)),
        }
    }
}

impl<T: Display> Display for Expression<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut prefix, operands, separator) = match self {
            Self::Constant(value) => return value.fmt(f),
            Self::Leaf(leaf) => return leaf.fmt(f),
            Self::Not(operand) => ("not ", std::slice::from_ref(&**operand), ""),
            Self::And(operands) => ("", operands.as_slice(), " and "),
            Self::Or(operands) => ("", operands.as_slice(), " or "),
        };
        for operand in operands {
            match (self, operand) {
                (_, Self::Or(_)) | (Self::Not(_), Self::And(_)) => write!(f, "{prefix}({operand})")?,
                _ => write!(f, "{prefix}{operand}")?,
            }
            prefix = separator;
        }
        Ok(())
    }
}
