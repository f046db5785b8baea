//! Arithmetic for the helpers of golden templates. Whole numbers stay exact, and an overflow is an error.

use serde_json::Value;

use super::Cause;

/// A decimal result is rounded to a multiple of the inverse of this, so that `0.1 + 0.2` is printed as `0.3`.
const DECIMAL_SCALE: f64 = 1e9;
/// Up to this magnitude, an `f64` holds every whole number.
const MAX_EXACT: f64 = (1u64 << 53) as f64;

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum ArithmeticError {
    #[error("the result is out of range")]
    OutOfRange,
    #[error("division by zero")]
    DivisionByZero,
}

impl From<ArithmeticError> for Cause {
    fn from(error: ArithmeticError) -> Cause {
        Cause::Other(error.to_string())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    Whole(i64),
    Decimal(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Add,
    Subtract,
    Multiply,
    /// The quotient is rounded down to a whole number.
    Divide,
    /// It is never negative.
    Remainder,
    Min,
    Max,
}

impl Number {
    /// A text that is a number counts too, because all variables of a policy are text.
    pub fn of(value: &Value) -> Option<Number> {
        let text = match value {
            Value::Number(number) => number.to_string(),
            Value::String(text) => text.trim().to_string(),
            _ => return None,
        };
        if let Ok(whole) = text.parse() {
            return Some(Number::Whole(whole));
        }
        let decimal: f64 = text.parse().ok()?;
        decimal.is_finite().then_some(Number::Decimal(decimal))
    }

    fn as_f64(self) -> f64 {
        match self {
            Number::Whole(whole) => whole as f64,
            Number::Decimal(decimal) => decimal,
        }
    }

    fn rounded(result: f64) -> Result<Number, ArithmeticError> {
        if !result.is_finite() || result.abs() > MAX_EXACT {
            return Err(ArithmeticError::OutOfRange);
        }
        let fraction = (result.fract() * DECIMAL_SCALE).round() / DECIMAL_SCALE;
        if fraction.fract() == 0.0 {
            return Ok(Number::Whole((result.trunc() + fraction) as i64));
        }
        Ok(Number::Decimal((result * DECIMAL_SCALE).round() / DECIMAL_SCALE))
    }

    pub fn whole(self, round: fn(f64) -> f64) -> Result<Number, ArithmeticError> {
        match self {
            Number::Whole(_) => Ok(self),
            Number::Decimal(decimal) => Number::rounded(round(decimal)),
        }
    }

    pub fn to_json(self) -> Value {
        match self {
            Number::Whole(whole) => whole.into(),
            Number::Decimal(decimal) => decimal.into(),
        }
    }
}

impl Operator {
    pub fn apply(self, left: Number, right: Number) -> Result<Number, ArithmeticError> {
        if matches!(self, Operator::Divide | Operator::Remainder) && right.as_f64() == 0.0 {
            return Err(ArithmeticError::DivisionByZero);
        }
        if let (Number::Whole(left), Number::Whole(right)) = (left, right) {
            return self
                .apply_whole(left, right)
                .map(Number::Whole)
                .ok_or(ArithmeticError::OutOfRange);
        }

        let left = left.as_f64();
        let right = right.as_f64();
        match self {
            Operator::Add => Number::rounded(left + right),
            Operator::Subtract => Number::rounded(left - right),
            Operator::Multiply => Number::rounded(left * right),
            Operator::Divide => Number::rounded(left / right)?.whole(f64::floor),
            Operator::Remainder => Number::rounded(left.rem_euclid(right)),
            Operator::Min => Number::rounded(left.min(right)),
            Operator::Max => Number::rounded(left.max(right)),
        }
    }

    fn apply_whole(self, left: i64, right: i64) -> Option<i64> {
        match self {
            Operator::Add => left.checked_add(right),
            Operator::Subtract => left.checked_sub(right),
            Operator::Multiply => left.checked_mul(right),
            // Euclidean division rounds down only if the divisor is positive.
            Operator::Divide if right < 0 => left.checked_neg()?.checked_div_euclid(right.checked_neg()?),
            Operator::Divide => left.checked_div_euclid(right),
            Operator::Remainder => left.checked_rem_euclid(right),
            Operator::Min => Some(left.min(right)),
            Operator::Max => Some(left.max(right)),
        }
    }
}
